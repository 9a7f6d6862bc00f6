// One run, as far as it is known, and what follows from it for the eye: which moments are worth standing at, and which
// silences are folded.

import { TIME_MAX } from './acts.js'
import { simulate } from './events.js'
import { isShown } from './flights.js'
import { Folds } from './folds.js'
import { Moments } from './state.js'
import { once, sentence } from './story.js'

/** @typedef {import('./types.js').Happening} Happening @typedef {import('./types.js').Recipe} Recipe */

/** What is told at the very beginning is how things were, no news. */
const OPENING = new Set(['epoch', 'raft', 'entry', 'stage', 'sequencer'])
/** So long is a message shown where there is none to measure by, milliseconds. */
const USUAL_MS = 1

export class Run {
  /** @param {Happening[]} events @param {number} until the moment up to which they are complete */
  constructor(events, until) {
    this.events = events
    this.until = until
    this.moments = new Moments(events)
    this.total = events.reduce(
      (most, e) => Math.max(most, e.kind === 'node' ? e.node : 0),
      events[0].nodes.length,
    )
    this.quiet = typical(events)
    this.looks = ''
  }

  /** @param {Recipe} recipe @param {number} until */
  static async of(recipe, until) {
    return new Run(await simulate(recipe, until), Math.min(until, TIME_MAX))
  }

  /** A longer run, as if nothing were done from a moment on. @param {Happening[]} events @param {number} end @param {number} until */
  static before(events, end, until) {
    const isKept = (/** @type {Happening} */ e, /** @type {number} */ i) =>
      i === 0 || e.at < end || (e.at === 0 && OPENING.has(e.kind))
    return new Run(events.filter(isKept), until)
  }

  /** The keys that clients ask for, the one with the most requests first. */
  keys() {
    const asked = new Map(Object.keys(this.events[0].keys ?? {}).map((key) => [key, 0]))
    for (const e of this.events) if (e.kind === 'request') asked.set(e.key, (asked.get(e.key) ?? 0) + 1)
    return [...asked].sort((a, b) => b[1] - a[1]).map(([key]) => key)
  }

  /** Whether something is told or drawn while one looks at this key and this layer. @param {Happening} e @param {string} key @param {string} layer */
  static isSeen(e, key, layer) {
    if ((e.key !== undefined && e.key !== key) || (e.at === 0 && OPENING.has(e.kind))) return false
    return e.kind === 'message' || e.kind === 'lost'
      ? isShown(/** @type {any} */ (e), key, layer)
      : sentence(e, layer) !== null
  }

  /** Looks at one key, with the messages of one layer. @param {string} key @param {string} layer */
  look(key, layer) {
    if (this.looks === `${layer} ${key}`) return
    this.looks = `${layer} ${key}`
    /** Indices of what is told. @type {number[]} */
    this.told = []
    const said = new Set(),
      beats = new Set(),
      busy = new Set()
    for (const [i, e] of this.events.entries()) {
      if (i === 0 || !Run.isSeen(e, key, layer)) continue
      beats.add(e.at)
      busy.add(e.at)
      if (e.takes) busy.add(e.at + e.takes)
      const name = once(e)
      if (sentence(e, layer) && !(name && said.has(name))) this.told.push(i)
      said.add(name)
    }
    const growing = (/** @type {Set<number>} */ set) => [...set].sort((a, b) => a - b)
    /** Moments worth standing at. */
    this.beats = growing(beats)
    this.folds = new Folds(growing(busy), this.quiet)
  }
}

/** How long a message between nodes usually takes. @param {Happening[]} events */
function typical(events) {
  const all = events.filter((e) => e.kind === 'message' && e.from && e.to)
  const data = all.filter((e) => e.layer === 'data')
  const takes = (data.length > 0 ? data : all).map((e) => e.takes).sort((a, b) => a - b)
  return takes[takes.length >> 1] || USUAL_MS
}
