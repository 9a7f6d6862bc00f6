// Which moment is shown. Playing moves it along the folded time, so silences go by quickly; a picture that stands is
// complete. Who wants no movement sees one event after the other, each standing still.

import { calm } from '../dom.js'

/** How long a typical message takes to be seen, milliseconds; 0: as long as it really takes. @type {[number, string][]} */
export const PACES = [
  [2400, 'very slow'],
  [1000, 'slow'],
  [350, 'fast'],
  [0, 'real time'],
]

export const USUAL_PACE = 1000

const STILL_MS = 1100 // how long each event stands for who wants no movement
const PICTURE_MS = 28 // 30 pictures a second are enough

export class Player {
  /**
   * @param {{folds: () => import('./folds.js').Folds, beats: () => number[], show: (at: number) => void, stopped: () => void}} screen
   * `beats` are the moments worth standing at
   */
  constructor(screen) {
    this.screen = screen
    this.at = 0
    this.pace = USUAL_PACE
    /** Where it stops. @type {number} */
    this.until = Infinity
    this.isPlaying = false
    this.frame = this.before = 0
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    this.clock = undefined
  }

  /** @param {number} at */
  go(at) {
    this.at = Math.max(0, at)
    this.screen.show(this.at)
  }

  play(until = Infinity) {
    this.halt()
    this.until = until
    this.isPlaying = true
    this.before = 0
    if (calm()) this.stand()
    else this.frame = requestAnimationFrame((now) => this.move(now))
  }

  pause() {
    if (!this.isPlaying) return
    this.halt()
    this.screen.stopped()
  }

  halt() {
    this.isPlaying = false
    cancelAnimationFrame(this.frame)
    clearTimeout(this.clock)
  }

  /** One event on, or back. @param {number} way */
  hop(way) {
    this.pause()
    const beats = this.screen.beats()
    const next = way > 0 ? beats.find((t) => t > this.at + 1e-6) : beats.findLast((t) => t < this.at - 1e-6)
    this.go(next ?? (way > 0 ? this.at : 0))
  }

  /** @param {number} now */
  move(now) {
    this.frame = requestAnimationFrame((then) => this.move(then))
    if (this.before && now - this.before < PICTURE_MS) return
    const passed = this.before ? Math.min(100, now - this.before) : 0
    this.before = now
    const folds = this.screen.folds()
    this.reach(
      this.pace ? folds.time(folds.place(this.at) + (passed / this.pace) * folds.quiet) : this.at + passed,
    )
  }

  stand() {
    const next = this.screen.beats().find((t) => t > this.at + 1e-6) ?? this.until
    if (next === Infinity) return this.pause()
    this.reach(next)
    if (this.isPlaying) this.clock = setTimeout(() => this.stand(), STILL_MS)
  }

  /** @param {number} to */
  reach(to) {
    const end = to >= this.until
    this.go(end ? this.until : to)
    if (end) this.pause()
  }
}
