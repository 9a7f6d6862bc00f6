// Decides that a call is in an endless loop, and in which: the one with the most iterations.

/** One loop may have so many iterations, which cannot yet fill the memory. */
const ITERATIONS_MAX = 5_000_000
const CALL_MS_MAX = 3000
const ITERATIONS_PER_READING = 256
/** A longer time between two readings of the clock counts as this much: the machine may have been asleep. */
const READING_MS_MAX = 200

export class LoopGuard {
  /** The line of the loop with the most iterations in this call. */
  line = 0
  #most = 0
  #total = 0
  #spentMs = 0
  #readAt = 0

  beginCall() {
    this.#most = this.#total = this.#spentMs = 0
  }

  /** Counts an iteration. @param {number} iterations of its loop so far @param {number} line */
  isEndless(iterations, line) {
    if (iterations > this.#most) {
      this.#most = iterations
      this.line = line
    }
    if (++this.#total % ITERATIONS_PER_READING !== 0) return false
    const now = performance.now()
    this.#spentMs += Math.min(now - this.#readAt, READING_MS_MAX)
    this.#readAt = now
    return this.#most > ITERATIONS_MAX || this.#spentMs > CALL_MS_MAX
  }
}
