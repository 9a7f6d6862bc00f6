// Loads the keys below one prefix. A first pass skips through large folders, so that all folders appear at once. If it
// has skipped keys, a second pass counts them.

import { isReadOnly, session } from '../session.js'
import { Tally } from './tree.js'

/** What one click loads at most. A request keeps the node busy for about a second. */
const REQUESTS_MAX = 30
const ROWS_MAX = 5000

/** @param {string} path with a query @param {string | null} cursor @param {AbortSignal} signal @returns {Promise<import('./tree.js').Batch & {isReadOnly: boolean}>} */
export async function batch(path, cursor, signal) {
  const answer = await session.ask(cursor ? `${path}&cursor=${encodeURIComponent(cursor)}` : path, { signal })
  return { ...(await answer.json()), isReadOnly: isReadOnly(answer) }
}

export class Level {
  shown = new Tally()
  counting = this.shown
  isLoading = false
  isReadOnly = false
  error = ''

  /** @param {boolean} isTree @param {string} query @param {AbortSignal} signal @param {() => void} changed */
  constructor(isTree, query, signal, changed) {
    this.path = () =>
      isTree ? `/v1/tree?${query}&skip=${this.counting === this.shown}` : `/v1/list?${query}&limit=1000`
    this.signal = signal
    this.changed = changed
  }

  /** @returns {Promise<void>} */
  async load() {
    const rows = () => this.shown.folders.size + this.shown.records.length
    const until = rows() + ROWS_MAX
    this.isLoading = true
    this.error = ''
    for (let asked = 1; this.isLoading; asked++) {
      try {
        const next = await batch(this.path(), this.counting.cursor, this.signal)
        this.counting.take(next)
        this.isReadOnly = next.isReadOnly
      } catch (error) {
        if (this.signal.aborted) return
        this.error = /** @type {Error} */ (error).message
      }
      if (this.counting.cursor === null) [this.shown, this.counting] = [this.counting, new Tally()]
      this.isLoading = !this.error && !this.shown.isExact && asked < REQUESTS_MAX && rows() < until
      this.changed()
    }
  }
}
