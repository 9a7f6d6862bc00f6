// Two runs side by side, under one clock: what each client was told, and the two clusters as they play.

import { h, span } from '../dom.js'
import { Folds } from './folds.js'
import { Run } from './run.js'
import { Scene } from './scene.js'
import { heard } from './story.js'

/** @typedef {import('./types.js').Happening} Happening */

/** How long a message takes to be seen, milliseconds: one of the player's paces. */
const PACE_MS = 350
const TITLES = ['With the bug', 'Correct code']
/** @type {Record<string, string>} */
const VERBS = { put: 'Write', get: 'Read', delete: 'Delete', incr: 'Increment' }

/** @typedef {{folds: Folds, beats: number[]}} Timeline */

/** A scene on a timeline that it shares with another. */
class Side extends Scene {
  /** The scene that is moved along with this one. @type {Side | undefined} */
  follower
  /** The scene whose controls move this one. @type {Side | undefined} */
  leader

  /** @param {Run} run @param {Timeline} timeline */
  constructor(run, timeline) {
    super({})
    this.timeline = timeline
    this.seen = run.until
    this.show(run)
  }

  looked() {
    return { told: super.looked().told, ...this.timeline }
  }

  draw(at = this.player.at) {
    super.draw(at)
    this.follower?.player.go(this.player.at)
  }

  /** @param {number} at */
  go(at) {
    if (this.leader) this.leader.go(at)
    else super.go(at)
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    if (!this.leader) super.press(event)
  }
}

/** The moments of both runs, so that their diagrams have one scale. @param {Run[]} runs @returns {Timeline} */
function timelineOf(runs) {
  const moments = runs.flatMap((run) => {
    run.look(run.keys()[0], '')
    return run.beats ?? []
  })
  const beats = [...new Set(moments)].sort((a, b) => a - b)
  return { beats, folds: new Folds(beats, runs[0].quiet) }
}

/** Each request, and its reply in both runs. @param {Happening[][]} runs @param {(at: number) => void} go */
function replies(runs, go) {
  const row = (/** @type {Happening} */ asked) => {
    const ends = runs.map((run) => run.find((e) => e.kind === 'done' && e.request === asked.request))
    const texts = ends.map((done) => (done ? heard(done) : 'still waiting'))
    const what = `${VERBS[asked.op]}${asked.value ? ` “${asked.value}”` : ''} through node ${asked.by}`
    const moment = (/** @type {number} */ at) =>
      h('button', { type: 'button', class: 'moment', onclick: () => go(at) }, `at ${span(at)}`)
    return h(
      'tr',
      { class: texts[0] === texts[1] ? '' : 'differs' },
      h('th', { scope: 'row' }, what, ' ', moment(asked.at)),
      ends.map((done, i) => h('td', null, h('span', null, texts[i]), ' ', done && moment(done.at))),
    )
  }
  const titles = ['Request', ...TITLES].map((title) => h('th', { scope: 'col' }, title))
  return h(
    'table',
    { class: 'replies' },
    h('thead', null, h('tr', null, titles)),
    h('tbody', null, runs[0].filter((e) => e.kind === 'request').map(row)),
  )
}

/** Begins to play at once. @param {Happening[]} wrong @param {Happening[]} correct */
export function comparison(wrong, correct) {
  const runs = [wrong, correct].map((events) => new Run(events, events.at(-1)?.at ?? 0))
  const timeline = timelineOf(runs)
  const sides = runs.map((run) => new Side(run, timeline))
  const [left, right] = sides
  left.follower = right
  right.leader = left
  // Only the messages of requests are recorded.
  left.layers.hidden = true
  const column = (/** @type {Side} */ side, /** @type {number} */ i) => {
    side.story.setAttribute('aria-label', `${TITLES[i]}: events, latest first`)
    return h('div', { class: 'side' }, h('h2', null, TITLES[i]), side.scene, side.told, side.times)
  }
  const root = h(
    'div',
    { class: 'comparison' },
    replies([wrong, correct], (at) => left.go(at)),
    left.bar,
    h('div', { class: 'halves' }, sides.map(column)),
  )
  left.chooseSpeed(PACE_MS)
  left.play(timeline.beats.at(-1))
  return { root, close: () => sides.forEach((side) => side.close()) }
}
