// Requests that fail or take long although no quorum is lost. Pure.

import { about, list, span } from './dom.js'

/** @typedef {import('./model.js').Model} Model @typedef {import('./model.js').Node} Node */
/** @typedef {import('./health.js').Finding} Finding */

/** With a capital and a full stop. @param {string} text */
const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}.`

/** @type {Record<string, string>} */
const FAILURES = {
  unavailable: 'Replicas do not answer in time: they are too slow, or unreachable from some nodes.',
  overloaded: 'A node is overloaded. Add nodes, or send fewer concurrent requests.',
  not_ready: 'Clients send requests to a node that is not ready.',
  uncertain: 'Their outcome is unknown: they were sent to replicas that did not answer in time.',
}

/** Requests that fail although no partition lacks its quorum. @param {Model} model @returns {Finding | null} */
export function failing(model) {
  if (model.health?.partitions.unavailable) return null
  const latest = model.nodes.flatMap((n) => n.past.slice(-5))
  const failed = latest.reduce((sum, one) => sum + one.failed, 0) / 5
  if (failed < 1) return null
  const worst = latest.sort((a, b) => b.failed - a.failed)[0]
  return {
    level: 'watch',
    title: 'Some requests are failing.',
    why: `${sentence(`${about(failed)} per second`)} ${FAILURES[worst.why] ?? ''}`,
    todo: [{ text: 'Find the node with the highest latency in the table below.' }],
  }
}

const SLOW_MS = 100 // half of the requests take longer: slow, whatever was before
const SLOWER_MS = 15,
  SLOWER = 4 // so much longer than before, and more than a person would call quick
const FEW = 5 // requests a second: fewer say nothing
const ENOUGH = 15 // seconds that must have been seen to speak of before

/**
 * How long the middle one of the reads or writes takes, now and before.
 * @param {Node[]} nodes @param {'reads' | 'writes'} what
 */
function typical(nodes, what) {
  /** @param {(past: import('./model.js').Sample[]) => import('./model.js').Sample[]} when */
  const ms = (when) => {
    let requests = 0,
      sum = 0
    for (const did of nodes.flatMap(({ past }) => when(past)).map((sample) => sample[what])) {
      requests += did.perSecond
      sum += did.perSecond * (did.p50 ?? 0)
    }
    return requests ? sum / requests : 0
  }
  const now = ms((past) => past.slice(-5))
  const before = nodes.some(({ past }) => past.length >= ENOUGH)
    ? ms((past) => past.slice(0, Math.ceil(past.length / 3)))
    : 0
  const slower = before > 0 && now > SLOWER_MS && now > before * SLOWER
  const asked = nodes.reduce((sum, { did }) => sum + did[what].perSecond, 0)
  return { what, now, before: slower ? before : 0, slow: asked >= FEW && (slower || now >= SLOW_MS) }
}

/** @param {Model} model @returns {Finding | null} */
export function slow({ nodes, transition }) {
  const found = [typical(nodes, 'reads'), typical(nodes, 'writes')].filter((one) => one.slow)
  if (!found.length) return null
  const why = found.map(
    ({ what, now, before }) =>
      `The median latency of ${what} is ${span(now)}${before ? `, up from ${span(before)}` : ''}.`,
  )
  return {
    level: 'watch',
    title: sentence(`${list(found.map((one) => one.what))} are slow`),
    why: `${why.join(' ')}${transition ? ' A ring change is copying data, which adds load until it finishes.' : ''}`,
    todo: [
      {
        text: 'Find the node with the highest latency in the table below: its disk or CPU is overloaded. To profile its CPU:',
        command: 'mydatastore profile',
      },
    ],
  }
}
