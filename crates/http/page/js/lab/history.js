// The history of an experiment: a row for each client, and a bar from each request to its reply.
// The bars show order, not duration. The reply that the simulator's checker has found impossible
// is marked.

import { h, plain } from '../dom.js'
import { Timeline } from './bars.js'
import { heard } from './story.js'

/**
 * @typedef {import('./types.js').Happening} Happening
 * A request with its client. `done` is missing while the run has no reply.
 * @typedef {{client: string, asked: Happening, done?: Happening, isImpossible: boolean}} Call
 */

/** With so short a pause, all moments are about equally far apart. Milliseconds. */
const ORDER_ONLY_MS = 1e-9

/** @type {Record<string, string>} */
const VERBS = { put: 'write', get: 'read' }

/**
 * The requests for a key. A step's client has sent the first request of the step's first moment.
 * @param {Happening[]} events @param {string} key @param {{at: number, client?: string}[]} steps
 * @returns {Call[]}
 */
export function calls(events, key, steps) {
  const requests = events.filter((event) => event.kind === 'request')
  const named = steps.filter(({ client }) => client)
  const clients = new Map(named.map(({ at, client }) => [requests.find((asked) => asked.at === at), client]))
  const about = (/** @type {Happening} */ asked, /** @type {string} */ kind) =>
    events.find((event) => event.kind === kind && event.request === asked.request)
  return requests
    .filter((asked) => asked.key === key)
    .map((asked) => ({
      client: clients.get(asked) ?? `At ${asked.by}`,
      asked,
      done: about(asked, 'done'),
      isImpossible: about(asked, 'impossible') !== undefined,
    }))
}

/**
 * @param {import('./experiments.js').Experiment} experiment
 * @returns {import('./boards.js').Board}
 */
export function history(experiment) {
  const root = h('section', { class: 'board bars clients', 'aria-label': 'What the clients saw' })
  let timeline = new Timeline([], ORDER_ONLY_MS)
  /** @type {ReturnType<typeof bar>[]} */
  let bars = []
  return {
    root,
    show(run, steps) {
      const all = calls(run.events, experiment.key, steps)
      const moments = all.flatMap(({ asked, done }) => [asked.at, done?.at ?? run.until])
      timeline = new Timeline(moments, ORDER_ONLY_MS)
      bars = all.map(bar)
      const clients = [...experiment.steps, ...all].flatMap(({ client }) => client ?? [])
      const row = (/** @type {string} */ client) => {
        const own = bars.filter(({ call }) => call.client === client).map(({ element }) => element)
        return h('div', null, h('b', null, client), h('span', { class: 'track' }, own))
      }
      root.replaceChildren(...[...new Set(clients)].map(row))
    },
    draw(state, seen) {
      timeline.moveNeedle(root, state.at)
      for (const one of bars) one.draw(timeline, seen)
    },
  }
}

/** @param {Call} call */
function bar(call) {
  const { asked, done } = call
  const words = plain(`${VERBS[asked.op] ?? asked.op} ${asked.value ?? ''}`.trim())
  const label = h('small')
  const reply = h('span')
  const element = h('span', null, label, reply)
  return {
    call,
    element,
    /** Shows as much of it as has been played. @param {Timeline} timeline @param {number} seen */
    draw(timeline, seen) {
      const isOver = done !== undefined && done.at <= seen
      const isMarked = isOver && call.isImpossible
      element.hidden = asked.at > seen
      element.className = `bar ${isMarked ? 'culprit' : isOver ? '' : 'open'}`
      element.title = reply.textContent = isOver ? heard(done) : ''
      label.textContent = isMarked ? `impossible ${words}` : words
      timeline.stretch(element, asked.at, isOver ? done.at : seen)
    },
  }
}
