// The experiments as they are written in experiments.json, with the nodes that play in them. The same file is read by the
// test that plays each on many seeds (testing/sim/tests/runs/experiments.rs), so it holds all that a text claims.

import { parse } from './acts.js'

/**
 * @typedef {import('./types.js').Happening} Happening @typedef {import('./types.js').Act} Act
 * What an event has to be like: its fields, a dot leading further in. @typedef {Record<string, any>} Pattern
 * @typedef {{do: string, acts: string[], watch_ms: number, see: string, key?: string, client?: string, shows?: Pattern[], order?: Pattern[][], never?: Pattern[]}} Step
 * @typedef {{
 *   id: string, title: string, course: string, question: string, given?: string, key: string, db?: number, scenario?: string, quorum?: [number, number, number], layer: string,
 *   guess: {ask: string, options: string[], right: number}, steps: Step[], learnt: string, from_ms?: number, panel?: string, board?: string,
 *   again?: {do: string, scenario?: string, quorum?: [number, number, number], learnt: string, shows: Pattern[]},
 * }} Experiment
 * Who plays which part: `a`, `b`, `c` keep the key, `x` and `y` do not. @typedef {Record<string, string>} Cast
 */

export const NODES = 5

/** @type {Promise<Experiment[]> | undefined} */
let loaded

/** All of them, in their order. */
export function all() {
  loaded ??= fetch(new URL('../../experiments.json', import.meta.url)).then((answer) => {
    if (!answer.ok) throw new Error(`the experiments could not be loaded: ${answer.status}`)
    return answer.json()
  })
  loaded.catch(() => {
    loaded = undefined
  })
  return loaded
}

/** Where an experiment is played. @param {Experiment} e */
export const address = (e) => `#/lab/${e.id}`

/** Which node plays which part. It follows from the seed, as all does. @param {Happening} cluster @param {string} key @returns {Cast} */
export function parts(cluster, key) {
  const keeps = cluster.keys[key].replicas
  const others = cluster.nodes
    .map((/** @type {any} */ _, /** @type {number} */ i) => i + 1)
    .filter((/** @type {number} */ id) => !keeps.includes(id))
  const [follower, other] = [...others, ...keeps].filter((id) => id !== cluster.leader)
  return Object.fromEntries([
    ...keeps.map((/** @type {number} */ id, /** @type {number} */ i) => ['abcdefg'[i], String(id)]),
    ...others.map((/** @type {number} */ id, /** @type {number} */ i) => ['xyzuv'[i], String(id)]),
    ['leader', String(cluster.leader)],
    ['follower', String(follower)],
    ['other', String(other)],
  ])
}

/** A text with its parts given to nodes: `node {a}`. @param {string} text @param {Cast} cast */
export const fill = (text, cast) => text.replace(/\{(\w+)\}/g, (whole, part) => cast[part] ?? whole)

/** What the first steps do, and when: each begins where the one before it ends. @param {Experiment} e @param {Cast} cast @param {number} count @returns {Act[]} */
export function script(e, cast, count) {
  return e.steps.slice(0, count).flatMap((step, i) =>
    step.acts.flatMap((text) => {
      const act = parse(fill(text, cast))
      return act ? [{ at: begins(e, i), ...act }] : []
    }),
  )
}

/** When a step begins; also the one after the last, which is the end. @param {Experiment} e @param {number} step */
export const begins = (e, step) =>
  e.steps.slice(0, step).reduce((at, { watch_ms }) => at + watch_ms, e.from_ms ?? 0)

/** Whether an event is as a pattern says. Here a variable fits any value. @param {Happening} event @param {Pattern} pattern @param {Cast} cast */
export function fits(event, pattern, cast) {
  return Object.entries(pattern).every(([path, wanted]) => {
    const is = path.split('.').reduce((/** @type {any} */ value, field) => value?.[field], event)
    if (typeof wanted !== 'string') return is === wanted
    if (wanted.startsWith('$')) return is !== undefined
    const text = fill(wanted, cast)
    return text.endsWith('*') ? String(is).startsWith(text.slice(0, -1)) : String(is) === text
  })
}

/** Where a step shows what it says: a moment for each of its patterns. @param {Happening[]} events @param {Experiment} e @param {Cast} cast @param {number} step */
export function shown(events, e, cast, step) {
  const [from, to] = [begins(e, step), begins(e, step + 1)]
  const left = events.filter((event) => event.at >= from && event.at <= to)
  return (e.steps[step].shows ?? []).flatMap((pattern) => {
    const i = left.findIndex((event) => fits(event, pattern, cast))
    return i < 0 ? [] : left.splice(i, 1).map((event) => event.at)
  })
}
