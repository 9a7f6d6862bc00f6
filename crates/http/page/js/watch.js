// What is known of the cluster, as it goes on: `GET /v1/watch` sends the whole document, then what has changed. Read by
// `fetch`, because an EventSource cannot log in.

import { merge, ServerEvents } from './events.js'
import { History, model } from './model.js'
import { Refusal, session } from './session.js'

const SILENCE_MS = 6000 // a stream says something each second
const RETRY_MS = [1000, 2000, 4000, 8000]
const HIDDEN_MS = 60e3 // a tab that nobody sees lets the cluster rest after a minute

/** @typedef {import('./model.js').Model} Model */

export class Watch {
  /** @param {() => void} tell is called when there is something new */
  constructor(tell) {
    this.tell = tell
    /** @type {Model | null} */
    this.model = null
    /** Why nothing comes. */
    this.error = ''
    this.tries = 0
    this.history = new History()
    /** @type {AbortController | null} */
    this.reading = null
    /** Whether the error is that the user may not watch. */
    this.isForbidden = false
    document.addEventListener('visibilitychange', () => this.seen())
  }

  /** Begins anew, as somebody else: what was known is not for everybody. */
  restart() {
    this.stop()
    this.model = null
    this.error = ''
    this.isForbidden = false
    this.history = new History()
    if (!session.refused) this.read()
  }

  stop() {
    clearTimeout(this.again)
    this.reading?.abort()
    this.reading = null
  }

  seen() {
    clearTimeout(this.rest)
    if (document.hidden) this.rest = setTimeout(() => this.stop(), HIDDEN_MS)
    else if (!this.reading && !session.refused) this.read()
  }

  async read() {
    const reading = (this.reading = new AbortController())
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer
    const alive = () => {
      clearTimeout(timer)
      timer = setTimeout(() => reading.abort(new Error(`no data for ${SILENCE_MS / 1000} s`)), SILENCE_MS)
    }
    try {
      alive()
      const answer = await session.ask('/v1/watch', {
        headers: { accept: 'text/event-stream' },
        signal: reading.signal,
      })
      const events = new ServerEvents()
      const reader = /** @type {ReadableStream<Uint8Array>} */ (answer.body).getReader()
      let document = null
      for (;;) {
        const { done, value } = await reader.read()
        if (done) throw new Error('it closed the connection')
        alive()
        for (const { event, data } of events.take(value)) {
          if (event !== 'whole' && event !== 'patch') continue
          document = event === 'whole' ? JSON.parse(data) : merge(document, JSON.parse(data))
          const now = document
          queueMicrotask(() => this.take(now)) // a mistake in a screen does not end the stream
        }
      }
    } catch (error) {
      clearTimeout(timer)
      if (this.reading !== reading) return // somebody stopped it
      this.reading = null
      if (session.refused) return
      this.error = said(reading.signal.aborted ? reading.signal.reason : error)
      this.isForbidden = error instanceof Refusal && error.status === 403
      if (this.model) this.model = { ...this.model, stale: true }
      this.again = setTimeout(() => this.read(), RETRY_MS[Math.min(this.tries++, RETRY_MS.length - 1)])
      this.tell()
    }
  }

  /** @param {any} document */
  take(document) {
    this.error = ''
    this.isForbidden = false
    this.tries = 0
    this.model = model(document, this.history)
    this.tell()
  }
}

/** What the node does, as the end of a sentence. @param {unknown} error */
function said(error) {
  if (error instanceof Refusal) return `refused the request: ${error.message}`
  // Browsers say "Failed to fetch" or "NetworkError when ..." for the same.
  return `does not answer: ${error instanceof TypeError ? 'the connection failed' : /** @type {Error} */ (error).message}`
}
