// The time scale of a history that is drawn as bars. A bar that ends before another begins is
// drawn to the left of it. Long pauses are shortened.

import { Folds } from './folds.js'

export class Timeline {
  /**
   * @param {number[]} moments when bars begin and end
   * @param {number} pause a pause of up to so many milliseconds is drawn in its full length
   */
  constructor(moments, pause) {
    const growing = moments.toSorted((left, right) => left - right)
    this.folds = new Folds(growing, pause)
    this.first = this.folds.place(growing[0] ?? 0)
    this.span = this.folds.place(growing.at(-1) ?? 0) - this.first || 1
  }

  /** Where a moment is on a track. @param {number} at */
  percent(at) {
    return Math.min(100, Math.max(0, (100 * (this.folds.place(at) - this.first)) / this.span))
  }

  /**
   * Lays a bar over the time between two moments.
   * @param {HTMLElement} bar @param {number} from @param {number} to
   */
  stretch(bar, from, to) {
    bar.style.left = `${this.percent(from)}%`
    bar.style.width = `${this.percent(to) - this.percent(from)}%`
  }

  /** Moves the needle of all tracks. @param {HTMLElement} root @param {number} at */
  moveNeedle(root, at) {
    root.style.setProperty('--now', `${this.percent(at)}%`)
  }
}
