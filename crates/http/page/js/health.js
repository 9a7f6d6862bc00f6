// What the page says about the cluster. The node has assessed its health (`health` in `GET /v1/watch`); the page adds
// only what it sees in the request rates over time, which can make the verdict worse and never better. Pure.

import { list } from './dom.js'
import { failing, slow } from './load.js'

/** @typedef {import('./model.js').Model} Model */
/**
 * `stop`: something does not work. `watch`: look at it today. `note`: good to know. `well`: all is.
 * @typedef {'stop' | 'watch' | 'note' | 'well'} Level
 * @typedef {{text: string, command?: string}} Advice
 * @typedef {{level: Level, title: string, why: string, todo: Advice[], nodes?: string[]}} Finding
 */

/** The signs and style sheets have their own names for the node's levels. @type {Record<string, Level>} */
const LEVELS = { critical: 'stop', warning: 'watch', well: 'well', note: 'note' }
const GRAVITY = Object.values(LEVELS)

/** A page that was loaded before its node was rolled back gets no assessment. @type {Finding} */
const UNKNOWN = {
  level: 'watch',
  title: 'Health is unknown.',
  why: 'This node runs a different version than the page.',
  todo: [{ text: 'Reload the page.' }],
}

/** The gravest first; the first one is the headline. Never empty. @param {Model} model @returns {Finding[]} */
export function findings(model) {
  if (!model.health) return [UNKNOWN]
  const assessed = model.health.findings.map((one) => ({ ...one, level: LEVELS[one.level] ?? 'watch' }))
  const observed = [failing(model), slow(model)].filter((finding) => finding !== null)
  return [...assessed.filter((one) => one.level !== 'well' || !observed.length), ...observed].sort(
    (a, b) => GRAVITY.indexOf(a.level) - GRAVITY.indexOf(b.level),
  )
}

/** What a change does: `join a, weigh b 50, n 5 r 3 w 3`, as a sentence. @param {string} change */
export function changing(change) {
  const steps = change.split(', ')
  /** @type {(step: string) => boolean} */
  const isReplaced = (step) => step.startsWith('remove ') && steps.includes(`join ${step.slice(7)}`)
  const parts = steps
    .filter((step) => !isReplaced(step))
    .map((part) => {
      if (part.startsWith('join ') && steps.includes(`remove ${part.slice(5)}`))
        return `${part.slice(5)} gets its lost data back`
      const [, what, who, to] = /^(join|leave|remove|weigh) (.+?)(?: (\d+))?$/.exec(part) ?? []
      if (what === 'join' || what === 'leave') return `${part.slice(what.length + 1)} ${what}s`
      if (what === 'remove') return `${part.slice(7)} is removed`
      if (what) return `the weight of ${who} becomes ${to}`
      return part.replace(/^n (\S+) r (\w+) w (\w+)$/, 'N, R and W become $1, $2 and $3')
    })
  return change ? `${list(parts)}.` : ''
}
