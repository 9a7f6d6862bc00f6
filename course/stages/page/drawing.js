// A failing run, for `check --open` and for the site: the history as bars, and the lab's player. The player's own
// sentences are about MyDataStore, so here it tells those of the recording (src/report/lab.rs).

import { h } from '../../../crates/http/page/js/dom.js'
import { parse } from '../../../crates/http/page/js/lab/events.js'
import { Folds } from '../../../crates/http/page/js/lab/folds.js'
import { Run } from '../../../crates/http/page/js/lab/run.js'
import { Scene } from '../../../crates/http/page/js/lab/scene.js'
import { historyBars } from './history.js'
import { thinOutLabels } from './labels.js'

/** @typedef {import('../../../crates/http/page/js/lab/types.js').Happening} Happening */

/** The story goes back by so many sentences. */
const STORY_MAX = 60
/** At first, the diagram shows at most so many messages before the violation. */
const MESSAGES_IN_VIEW = 48
/** The lab's ring without its band of partitions, which is hidden here. */
const RING_VIEW_BOX = '-220 -222 440 444'

/** A run in which the player stops at every event that has a sentence. */
class ToldRun extends Run {
  /** @param {Happening[]} events */
  constructor(events) {
    super(events, events.at(-1)?.at ?? 0)
    this.story = events.filter((event) => event.text)
    this.beats = [...new Set(this.story.map((event) => event.at))]
    this.folds = new Folds(this.beats, this.quiet)
  }

  /** The moments are the same for every key. */
  look() {}
}

class FailureScene extends Scene {
  /** @param {ToldRun} run @param {(at: number) => void} onMove */
  constructor(run, onMove) {
    super({})
    this.sentences = run.story
    this.onMove = onMove
    this.shownSentences = -1
    this.layers.hidden = true
    this.picture.root.setAttribute('viewBox', RING_VIEW_BOX)
  }

  /** @param {number} [at] */
  draw(at) {
    super.draw(at)
    thinOutLabels(this.picture.root)
  }

  /** Leaves the keys to an editor or to tabs beside the drawing. @param {KeyboardEvent} event */
  press(event) {
    const isMeant = event.target instanceof Element && event.target.matches('body, .failure, .failure *')
    if (isMeant && this.bar.offsetParent) super.press(event)
  }

  /** Lists the sentences up to now, and returns the last. */
  tell() {
    const now = this.player.at
    this.onMove(now)
    const past = this.sentences.filter((event) => event.at <= now)
    if (past.length !== this.shownSentences) {
      this.shownSentences = past.length
      const latest = past.slice(-STORY_MAX).reverse()
      this.story.replaceChildren(...latest.map((event) => this.line(event)))
    }
    return past.at(-1)?.text ?? 'Nothing has happened yet.'
  }

  /** @param {Happening} event */
  line(event) {
    const button = h(
      'button',
      { type: 'button', onclick: () => this.go(event.at) },
      h('time', null, event.at.toFixed(1)),
      h('span', null, event.text),
    )
    return h('li', { class: event.kind }, button)
  }
}

/**
 * Appends the drawing to an element that is on the screen, at the moment of the violation.
 * @param {HTMLElement} root @param {string} recording
 */
export function draw(root, recording) {
  const events = parse(recording).sort((left, right) => left.at - right.at)
  const run = new ToldRun(events)
  const culprit = events.find((event) => event.role === 'culprit')
  const bars = historyBars(events, (at) => scene.go(at))
  const scene = new FailureScene(run, bars.moveNeedle)
  root.classList.add('lab', 'failure')
  root.append(bars.root, scene.scene, scene.told, scene.bar, scene.times)
  scene.show(run, { key: culprit?.key })
  scene.seen = run.until
  const moment = Math.min(culprit?.end ?? Infinity, run.until)
  const sent = events.filter((event) => event.kind === 'message' && event.at < moment)
  scene.time.frame(sent.slice(-MESSAGES_IN_VIEW)[0]?.at ?? 0, moment)
  scene.go(moment)
  return { events, close: () => scene.close() }
}
