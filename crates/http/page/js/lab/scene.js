// A run on the screen: picture, time, and the story beside them. It knows nothing of experiments, and not where the run
// comes from: whoever made it is asked for more when the end comes near.

import { h, span } from '../dom.js'
import { hands } from './hands.js'
import { PACES, Player, USUAL_PACE } from './player.js'
import { spacetime } from './spacetime.js'
import { legend, stage } from './stage.js'
import { sentence } from './story.js'

/**
 * @typedef {import('./run.js').Run} Run
 * @typedef {{
 *   act?: (what: string, args: string[]) => void, more?: (until: number) => void, moved?: () => void, stopped?: () => void,
 *   drawn?: (state: import('./state.js').State, seen: number) => void, hasSteps?: boolean,
 * }} Owner The scene calls `act` when the user triggers an action, `more` when playback reaches the end of the run, and
 * `moved` when the displayed time changes. `hasSteps` is true if the owner calls `playStep`.
 */

const LAYERS = [
  ['', 'Requests'],
  ['gossip', '+ gossip'],
  ['raft', '+ Raft'],
  ['epochs', '+ epochs'],
]
/** The story goes back by so many sentences. */
const STORY_MAX = 60
/** At the automatic speed, a step takes no longer than this to be seen, however much happens in it. */
const STEP_MS_MAX = 14e3
const AUTOMATIC = 'automatic'
/** So long a button says what it has done. */
const LINK_MS = 2500
/** What is announced besides being written. */
const LOUD = new Set([
  'done',
  'disagree',
  'node',
  'settled',
  'raft',
  'sequencer',
  'stage',
  'broken',
  'impossible',
])

export class Scene {
  /** @param {Owner} owner */
  constructor(owner) {
    this.owner = owner
    /** @type {Run | null} */
    this.run = null
    this.key = this.layer = ''
    this.seen = 0
    /** @type {number | null} the node whose panel is open */
    this.open = null
    /** @type {{at: number, text: string}[]} */
    this.marks = []
    this.player = new Player({
      folds: () => this.looked().folds,
      beats: () => this.looked().beats,
      show: (at) => this.draw(at),
      stopped: () => {
        this.buttons()
        owner.moved?.()
        owner.stopped?.()
      },
    })
    const { player } = this
    this.hands = hands(
      (what, ...args) => owner.act?.(what, args.map(String)),
      () => {
        this.open = null
        this.draw()
      },
    )
    this.picture = stage((node, at) => {
      if (!owner.act || !this.run) return
      player.pause()
      this.open = node
      this.draw()
      this.hands.open(this.run.moments.state, node, this.key, at)
    })
    this.time = spacetime((at) => this.go(at))
    this.playing = h('button', {
      type: 'button',
      class: 'play',
      onclick: () => (player.isPlaying ? player.pause() : this.play()),
    })
    this.pace = h(
      'select',
      { 'aria-label': 'Speed', onchange: () => this.takeSpeed() },
      owner.hasSteps && h('option', null, AUTOMATIC),
      PACES.map(([ms, text]) => h('option', { value: ms }, text)),
    )
    this.layers = h(
      'select',
      { 'aria-label': 'Messages shown', onchange: () => this.look(this.key, this.layers.value) },
      LAYERS.map(([value, text]) => h('option', { value }, text)),
    )
    this.keys = h('select', {
      'aria-label': 'Key shown',
      onchange: () => this.look(this.keys.value, this.layer),
    })
    this.readout = h('output', { class: 'readout' })
    this.story = h('ol', { class: 'story', 'aria-label': 'Events, latest first', tabindex: 0 })
    this.aloud = h('p', { class: 'heard', 'aria-live': 'polite' })
    this.scene = h('div', { class: 'scene' }, this.picture.root, legend(), this.hands.root)
    const hop = (/** @type {number} */ way, /** @type {string} */ text, /** @type {string} */ label) =>
      h('button', { type: 'button', 'aria-label': label, onclick: () => this.hop(way) }, text)
    this.bar = h(
      'div',
      { class: 'transport', role: 'group', 'aria-label': 'Time' },
      hop(-1, '‹', 'Previous event'),
      this.playing,
      hop(1, '›', 'Next event'),
      this.pace,
      this.readout,
      h('span', { class: 'gap' }),
      this.keys,
      this.layers,
      owner.moved && link(() => this.stop()),
    )
    this.times = h('div', { class: 'times' }, this.time.root)
    this.told = h('section', { class: 'told' }, this.story, this.aloud)
    /** Without a run there is nothing to see, and no time to move in. */
    this.parts = [this.scene, this.bar, this.times]
    for (const part of this.parts) part.hidden = true
    /** The pace that suits the current step. */
    this.automaticPace = USUAL_PACE
    this.chooseSpeed(owner.hasSteps ? AUTOMATIC : USUAL_PACE)
    this.buttons()
    this.size = new ResizeObserver(() => this.draw())
    this.size.observe(this.times)
    this.onkey = (/** @type {KeyboardEvent} */ event) => this.press(event)
    addEventListener('keydown', this.onkey)
  }

  /** @returns {{folds: import('./folds.js').Folds, beats: number[], told: number[]}} what follows from key and layer */
  looked() {
    const run = /** @type {any} */ (this.run)
    run.look(this.key, this.layer)
    return run
  }

  /** Shows a run, another one or the same with more of it. @param {Run} run @param {{key?: string, layer?: string, marks?: {at: number, text: string}[]}} [look] */
  show(run, { key, layer, marks } = {}) {
    this.run = run
    for (const part of this.parts) part.hidden = false
    const keys = run.keys()
    this.keys.replaceChildren(...keys.map((one) => h('option', { value: one }, one)))
    this.keys.hidden = keys.length < 2
    this.marks = marks ?? this.marks
    this.look(key ?? (keys.includes(this.key) ? this.key : (keys[0] ?? '')), layer ?? this.layer)
  }

  /** @param {string} key @param {string} layer */
  look(key, layer) {
    Object.assign(this, { key, layer })
    this.keys.value = key
    this.layers.value = layer
    this.told.dataset.top = ''
    if (!this.run) return
    this.time.show({
      events: this.run.events,
      until: this.run.until,
      total: this.run.total,
      folds: this.looked().folds,
      key,
      layer,
      marks: this.marks,
    })
    this.draw()
  }

  /** @param {number} at */
  go(at) {
    this.player.pause()
    this.player.go(Math.min(at, Math.max(this.seen, this.player.at)))
    this.owner.moved?.()
  }

  /** Next event, or back. @param {number} way */
  hop(way) {
    this.player.hop(way)
    this.owner.moved?.()
  }

  /** @param {number} [until] */
  play(until) {
    this.player.play(until)
    this.buttons()
  }

  /** Plays a step of an experiment to its end. @param {number} from @param {number} until */
  playStep(from, until) {
    const { folds } = this.looked()
    const messages = (folds.place(until) - folds.place(from)) / folds.quiet
    this.automaticPace = Math.min(USUAL_PACE, STEP_MS_MAX / Math.max(1, messages))
    this.takeSpeed()
    this.play(until)
  }

  /** @param {number | typeof AUTOMATIC} pace one of the list */
  chooseSpeed(pace) {
    this.pace.value = String(pace)
    this.takeSpeed()
  }

  /** The player's pace always follows from what the list shows. */
  takeSpeed() {
    this.player.pace = this.pace.value === AUTOMATIC ? this.automaticPace : Number(this.pace.value)
  }

  /** Stands still, so that the address says where. */
  stop() {
    this.player.pause()
    this.owner.moved?.()
  }

  buttons() {
    this.playing.textContent = this.player.isPlaying ? 'Pause' : 'Play'
  }

  draw(at = this.player.at) {
    const { run } = this
    if (!run) return
    if (at > run.until) {
      if (this.owner.more) this.owner.more(at)
      else this.player.pause()
      at = this.player.at = run.until
    }
    this.seen = Math.max(this.seen, at)
    const state = run.moments.at(at)
    this.picture.draw({ state, key: this.key, layer: this.layer, total: run.total, open: this.open })
    this.owner.drawn?.(state, this.seen)
    this.readout.textContent = at < 10e3 ? `${at.toFixed(at < 100 ? 1 : 0)} ms` : span(at)
    this.time.draw(at, this.seen, this.tell())
  }

  /** The sentences up to now; the last of them is answered. */
  tell() {
    const { run } = this
    if (!run) return ''
    const { told } = this.looked()
    let end = told.length
    while (end > 0 && told[end - 1] >= run.moments.next) end--
    const top = `${end} ${told[end - 1]} ${run.events.length}`
    const last = end ? (sentence(run.events[told[end - 1]], this.layer) ?? '') : 'Nothing has happened yet.'
    if (this.told.dataset.top === top) return last
    this.told.dataset.top = top
    const lines = told
      .slice(Math.max(0, end - STORY_MAX), end)
      .reverse()
      .map((i) => {
        const e = run.events[i]
        return h(
          'li',
          { class: e.kind },
          h(
            'button',
            { type: 'button', onclick: () => this.go(e.at) },
            h('time', null, e.at < 10e3 ? e.at.toFixed(e.at < 100 ? 1 : 0) : span(e.at)),
            h('span', null, sentence(e, this.layer)),
          ),
        )
      })
    this.story.replaceChildren(...(lines.length ? lines : [h('li', { class: 'dim' }, last)]))
    if (end && LOUD.has(run.events[told[end - 1]].kind)) this.aloud.textContent = last
    return last
  }

  /** Space plays, arrows step, End goes to where it would stop: but where these keys have a meaning of their own. @param {KeyboardEvent} event */
  press(event) {
    if (!this.run) return
    const within = (/** @type {string} */ what) =>
      event.target instanceof Element && event.target.closest(what)
    if (
      within('input, select, textarea, .hands, .lesson') ||
      (event.key === ' ' && within('button, summary, a, .peer'))
    )
      return
    const way = { ArrowRight: 1, ArrowLeft: -1 }[event.key]
    if (event.key === ' ') this.playing.click()
    else if (way) this.hop(way)
    else if (event.key === 'Home') this.go(0)
    else if (event.key === 'End' && this.player.isPlaying && this.player.until < Infinity)
      this.player.reach(this.player.until)
    else return
    event.preventDefault()
  }

  close() {
    this.player.halt()
    this.size?.disconnect()
    removeEventListener('keydown', /** @type {any} */ (this.onkey))
  }
}

/** Copies the address of this moment. Where copying is not allowed, as over plain HTTP, it says where it stands. @param {() => void} stop */
function link(stop) {
  const button = h('button', { type: 'button' }, 'Copy link')
  button.addEventListener('click', async () => {
    stop()
    button.textContent =
      (await navigator.clipboard?.writeText(location.href).then(
        () => 'Copied',
        () => '',
      )) || 'Copy it from the address bar'
    setTimeout(() => (button.textContent = 'Copy link'), LINK_MS)
  })
  return button
}
