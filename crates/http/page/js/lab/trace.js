// Requests of the living cluster (`GET /v1/trace`) in the words of the simulator, so that the same screen shows them.

import { session } from '../session.js'
import { align } from './align.js'

/**
 * @typedef {import('./types.js').Happening} Happening
 * One request: its events as the nodes told them, each by its own clock. @typedef {{id: string, events: any[]}} Traced
 */

/** Microseconds and a counter share the first half of a version. */
const COUNTER = 4096n
/** Between threads of one machine a message may take no time that a clock could tell. */
const INSTANT_MS = 0.01

/** Reads requests as they come, until the reader has gone. @param {(request: Traced) => void} take @param {AbortSignal} signal */
export async function follow(take, signal) {
  const answer = await session.ask('/v1/trace', { signal })
  if (!answer.body) return
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ''
  for (;;) {
    const { done, value } = await reader.read()
    if (done) return
    const lines = (rest + value).split('\n')
    rest = lines.pop() ?? ''
    const events = lines.filter((line) => line.trim()).map((line) => JSON.parse(line))
    for (const id of new Set(events.map((event) => event.request))) {
      take({ id, events: events.filter((event) => event.request === id) })
    }
  }
}

/** @param {any} encoded keys and values; null and undefined stay */
export const text = (encoded) => {
  if (typeof encoded !== 'string') return encoded
  try {
    return decodeURIComponent(encoded)
  } catch {
    return encoded // bytes that are no text stay as they were sent
  }
}

/**
 * A request as a run of its own. What replicas had before is only known where they said it.
 * @param {Traced} request @param {string[]} names all nodes, in the order of their numbers @returns {Happening[]}
 */
export function told({ events }, names) {
  const asked = events[0]
  const key = text(asked.name ?? asked.key)
  const number = (/** @type {string} */ name) => names.indexOf(name) + 1
  const clocks = align(
    events.filter((e) => e.kind === 'message' && e.arrives),
    asked.by,
  )
  const time = (/** @type {number} */ at, /** @type {string} */ clock) => at + (clocks.get(clock) ?? 0)
  const start = Math.min(...events.map((e) => time(e.at, e.clock)))
  const isRead = asked.op === 'get'
  const record = (/** @type {any} */ r) =>
    r && { stamp: stamp(r.stamp) - start, by: number(r.by), epoch: r.epoch, value: text(r.value) ?? null }

  /** @type {Happening[]} */
  const happened = events.map((e, id) => {
    const at = time(e.at, e.clock) - start
    /** @type {Happening} */
    const same = { kind: e.kind, request: e.request, at, key, by: number(asked.by), record: record(e.record) }
    if (e.kind === 'request') {
      const { op, need, of } = e
      return {
        ...same,
        op,
        need,
        of,
        value: text(e.value),
        replicas: e.replicas.map(number),
      }
    }
    if (e.kind === 'message') {
      const takes = e.arrives ? time(e.arrives, e.to) - start - at : 0
      return {
        ...same,
        id,
        layer: 'data',
        what: e.what,
        from: number(e.from),
        to: number(e.to),
        takes: Math.max(takes, INSTANT_MS),
      }
    }
    const { how, takes, got, need, of, op, outcome } = e
    if (e.kind === 'counted' && !isRead) delete same.record // it says only that it has what it was sent
    return { ...same, how, takes, got, need, of, op, outcome, node: number(e.node), from: number(e.from) }
  })
  const had = happened
    .filter((e) => e.kind === 'counted' && isRead)
    .map((e) => ({ at: 0, kind: 'had', node: e.from, key, record: e.record }))
  const keys = { [key]: { replicas: asked.replicas.map(number) } }
  const cluster = {
    at: 0,
    kind: 'cluster',
    nodes: names,
    n: asked.of,
    r: asked.need,
    w: asked.need,
    keys,
    isPart: true,
  }
  return [cluster, ...had, ...happened.sort((a, b) => a.at - b.at)]
}

/** Milliseconds since 1970 of a version, which begins with its time in hexadecimal digits. @param {string} version */
export const stamp = (version) => Number(BigInt(`0x${version.split('-')[0]}`) / COUNTER) / 1000
