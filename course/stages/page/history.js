// The clients' history: a bar for each request from its start to its end, and a mark per fault or report.

import { h } from '../../../crates/http/page/js/dom.js'
import { Timeline } from '../../../crates/http/page/js/lab/bars.js'

/** @typedef {import('../../../crates/http/page/js/lab/types.js').Happening} Happening */

/** A longer history is shown only up to its culprit. */
const ROWS_MAX = 24
/** A pause of up to so many milliseconds is drawn in its full length. */
const PAUSE_MS = 5

/** @type {Record<string, string>} */
const REMARKS = { culprit: '← breaks the rule', witness: '← the evidence' }

/** @param {Happening[]} events @param {(at: number) => void} seek moves the player */
export function historyBars(events, seek) {
  const all = events.filter((event) => ['request', 'fault', 'report'].includes(event.kind))
  const rows = aroundCulprit(all)
  const moments = rows.flatMap((event) => [event.at, event.end ?? event.at])
  const timeline = new Timeline(moments, PAUSE_MS)

  const root = h(
    'section',
    { class: 'bars', hidden: rows.length === 0 },
    h('h2', null, 'What happened'),
    rows.length < all.length &&
      h('p', { class: 'dim' }, `${rows.length} of ${all.length} requests and faults`),
    rows.map((event) => row(event, timeline, seek)),
  )
  return {
    root,
    /** @param {number} at */
    moveNeedle(at) {
      timeline.moveNeedle(root, at)
    },
  }
}

/** @param {Happening[]} rows */
function aroundCulprit(rows) {
  const culprit = rows.findIndex((event) => event.role === 'culprit')
  const end = Math.max(culprit + 1, ROWS_MAX)
  return rows.slice(end - ROWS_MAX, end)
}

/** @param {Happening} event @param {Timeline} timeline @param {(at: number) => void} seek */
function row(event, timeline, seek) {
  const isInstant = event.kind !== 'request'
  const end = event.end ?? event.at
  const bar = h('span', { class: 'bar' })
  timeline.stretch(bar, event.at, end)
  const remark = REMARKS[event.role]
  return h(
    'button',
    {
      type: 'button',
      class: [event.kind, event.role, event.outcome].join(' '),
      title: isInstant ? `${event.at} ms` : `${event.at} to ${end} ms`,
      onclick: () => seek(event.at),
    },
    h('span', null, isInstant ? event.text : event.call),
    h('span', { class: 'track' }, bar),
    h('span', null, event.result, remark && [' ', h('small', null, remark)]),
  )
}
