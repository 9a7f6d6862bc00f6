// Fetches a JSON document again and again, for as long as a screen is open and visible.

import { session } from './session.js'

/**
 * The next request starts `pause(body)` milliseconds after the answer, so requests never overlap.
 * @template T
 * @param {string} path
 * @param {(body: T | null) => number} pause
 * @param {(body: T | null, error: Error | null) => void} show gets either the document or the reason why there is none
 * @returns {() => void} stops it
 */
export function poll(path, pause, show) {
  let isStopped = false
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer
  /** @returns {Promise<void>} */
  async function ask() {
    if (document.hidden) return document.addEventListener('visibilitychange', ask, { once: true })
    /** @type {T | null} */
    let body = null
    let error = null
    try {
      body = await session.json(path)
    } catch (thrown) {
      error = /** @type {Error} */ (thrown)
    }
    if (isStopped) return
    show(body, error)
    timer = setTimeout(ask, pause(body))
  }
  ask()
  return () => {
    isStopped = true
    clearTimeout(timer)
    document.removeEventListener('visibilitychange', ask)
  }
}
