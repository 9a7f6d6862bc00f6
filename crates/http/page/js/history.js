// The last day of the cluster, as the nodes have recorded it: curves with one point a minute, and events.

import { chart, MINUTE } from './chart.js'
import { bytes, count, h, list, moment, part, plain, span } from './dom.js'
import { grave } from './marks.js'
import { poll } from './poll.js'

/**
 * @typedef {{at_ms: number, kind: string, text: string, seen_by: string[]}} Entry
 * @typedef {{at_ms: number, points: import('./chart.js').Point[], events: Entry[], nodes?: string[], missing: import('./usage.js').Missing[]}} Day as `GET /v1/history`
 */

const AGAIN_MS = 15e3
const SETTLED_MS = 5e3 // by then, all nodes have recorded the minute that has ended
const MINUTES_MIN = 8
const HOURS = [1, 6, 24]

/** @param {number} peak @returns {number} */
const byteUnit = (peak) => 1024 ** Math.floor(Math.log2(Math.max(1, peak)) / 10)

/** @param {boolean} isOfAll @returns {import('./chart.js').Curve[]} */
const curves = (isOfAll) => [
  {
    title: 'Requests per second',
    field: 'requests',
    format: (n) => (n && n < 600 ? (n / 60).toFixed(2) : count(n / 60)),
    unit: () => 60,
  },
  { title: 'Errors per minute', field: 'errors', format: count, isBad: true },
  {
    title: `Latency, p99${isOfAll ? ' of the slowest node' : ''}`,
    field: 'p99_us',
    format: (us) => span(us / 1000),
  },
  { title: 'Clients', field: 'clients', format: count },
  { title: 'Memory', field: 'memory_bytes', format: bytes, unit: byteUnit },
  {
    title: `Disk free${isOfAll ? ' on the fullest node' : ''}`,
    field: 'disk_free_bytes',
    format: bytes,
    unit: byteUnit,
    isReserve: true,
  },
]

/** @param {Entry} event @returns {boolean} */
const isTrouble = ({ kind }) =>
  ['down', 'not_ready', 'damage', 'lost_disk', 'backup_failed', 'flush', 'deletion'].includes(kind)

/** @param {Entry} event @returns {HTMLElement} */
function entry(event) {
  const { at_ms, kind, text, seen_by: nodes } = event
  // A node that is cut off finds all others unreachable, so it matters which nodes say so.
  const from =
    kind === 'down' && ` from ${nodes.length > 3 ? `${nodes.length} nodes` : list(nodes.toSorted())}`
  return h(
    'li',
    null,
    grave(isTrouble(event) ? 'watch' : 'note'),
    moment(at_ms),
    h('span', null, plain(text), from),
  )
}

/** @param {Day} day @returns {number} */
const end = (day) => Math.floor((day.at_ms - SETTLED_MS) / MINUTE) * MINUTE

/** @param {Day} day @param {number} hours @param {string} node empty for all @returns {import('./dom.js').Child} */
function period(day, hours, node) {
  const to = end(day)
  const since = to - hours * 60 * MINUTE
  const points = day.points.filter(({ at_ms }) => at_ms >= since && at_ms < to)
  const events = day.events.filter(({ at_ms }) => at_ms >= since)
  // The curves of a new cluster fill the width too.
  const from = Math.max(since, Math.min(day.points[0]?.at_ms ?? to, to - MINUTES_MIN * MINUTE))
  const marks = events.filter(isTrouble).map(({ at_ms }) => Math.max(from, Math.min(at_ms, to)))
  return [
    points.length
      ? h(
          'div',
          { class: 'charts' },
          curves(!node).map((curve) => chart(curve, points, marks, from, to)),
        )
      : h(
          'p',
          { class: 'empty' },
          node
            ? `There are no figures of ${plain(node)} in this period.`
            : 'The curves begin after the first minute.',
        ),
    h(
      'section',
      null,
      h('h2', null, 'Events'),
      events.length
        ? h('ol', { class: 'timeline' }, events.map(entry))
        : h('p', { class: 'empty' }, 'None in this period.'),
    ),
  ]
}

/** @param {string[]} parts @returns {import('./main.js').Screen} */
export function history([chosen, node = '']) {
  const hours = HOURS.find((one) => String(one) === chosen) ?? 24
  /** @type {(hours: number, node: string) => string} */
  const address = (hours, node) => `#/history/${hours}${node && `/${encodeURIComponent(node)}`}`
  const links = HOURS.map((one) =>
    h(
      'a',
      { href: address(one, node), 'aria-current': one === hours && 'page' },
      one > 1 ? `${one} hours` : '1 hour',
    ),
  )
  const choice = part('nav', { class: 'tabs', 'aria-label': 'Node' })
  choice.root.hidden = true
  const warnings = part('ul', { class: 'missing', 'aria-live': 'polite' })
  const report = part('div', { class: 'report' })
  report.say(null, () => h('p', { class: 'empty' }, 'Loading…'))

  /** @param {Day | null} day @param {Error | null} error @returns {void} */
  function show(day, error) {
    const missing = day?.missing
      .filter((one) => !node || one.node === node)
      .map((one) => `The curves lack the figures of ${one.node}: ${one.reason}.`)
    const texts = missing ?? [`The history could not be loaded: ${error?.message}.`]
    warnings.say(texts, () => texts.map((text) => h('li', null, grave('watch'), text)))
    if (!day) return
    // An older node lists no names, and has only the curves of all nodes.
    const names = day.nodes ?? []
    const shown = day.nodes ? node : ''
    choice.root.hidden = names.length < 2 && !shown
    choice.say(names, () =>
      ['', ...names].map((one) =>
        h(
          'a',
          { href: address(hours, one), 'aria-current': one === shown && 'page' },
          plain(one || 'All nodes'),
        ),
      ),
    )
    report.say([end(day), day.events, texts], () => period(day, hours, shown))
  }

  return {
    root: h(
      'div',
      { class: 'diagnostics' },
      h('h1', null, 'History'),
      h('nav', { class: 'tabs', 'aria-label': 'Period' }, links),
      choice.root,
      warnings.root,
      report.root,
    ),
    close: poll(`/v1/history${node && `?node=${encodeURIComponent(node)}`}`, () => AGAIN_MS, show),
  }
}
