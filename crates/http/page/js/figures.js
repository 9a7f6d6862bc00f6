// Figures of requests, each with what it was a minute ago.

import { count, h, list, s, span } from './dom.js'

/** @typedef {import('./model.js').Did} Did @typedef {import('./model.js').Sample} Sample @typedef {import('./model.js').Node} Node */

/** A small curve of what has been; the scale begins at zero, and where nothing was there is no line. @param {number[]} values */
export function curve(values, top = Math.max(...values, 1), width = 96, height = 22) {
  const step = width / Math.max(1, values.length - 1)
  const points = values.map(
    (v, i) => `${(i * step).toFixed(1)} ${(height - 1 - (v / top) * (height - 3)).toFixed(1)}`,
  )
  if (points.length === 1) points.push(points[0].replace(/^\S+/, String(width)))
  const props = {
    class: 'curve',
    viewBox: `0 0 ${width} ${height}`,
    width,
    height,
    preserveAspectRatio: 'none',
    'aria-hidden': 'true',
  }
  return s(
    'svg',
    props,
    s('path', { class: 'under', d: `M0 ${height}L${points.join('L')}L${width} ${height}Z` }),
    values.some((v) => v > 0) && s('path', { class: 'line', d: `M${points.join('L')}` }),
  )
}

/** @param {string} label @param {number} value @param {any} note @param {number[] | null} values @param {string} [kind] */
const figure = (label, value, note, values, kind = '') =>
  h(
    'div',
    { class: `figure ${kind}` },
    h('h2', null, label),
    h('p', { class: 'big' }, count(value)),
    h('p', { class: 'dim' }, note),
    values && curve(values, undefined, 240, 34),
  )

/** How long requests take, of all nodes or one. @param {Did[]} dids */
function times(dids) {
  const asked = dids.filter((did) => did.p50 !== null && did.p99 !== null)
  if (!asked.length) return 'no requests'
  const all = asked.reduce((sum, did) => sum + did.perSecond, 0)
  const half = asked.reduce((sum, did) => sum + did.perSecond * /** @type {number} */ (did.p50), 0) / all
  const most = Math.max(...asked.map((did) => /** @type {number} */ (did.p99)))
  return [h('span', null, `p50 ${span(half)},`), ' ', h('span', null, `p99 ${span(most)}`)]
}

/** Why requests fail, by the names of outcomes. @type {Record<string, string>} */
const WHY = {
  unavailable: 'too few replicas answer',
  overloaded: 'a node is overloaded',
  not_ready: 'sent to a node that is not ready',
  uncertain: 'outcome unknown',
}

/** What is asked of these nodes together. @param {Node[]} nodes */
export function figures(nodes) {
  const length = Math.max(0, ...nodes.map((n) => n.past.length))
  /** @param {(sample: Sample) => number} of */
  const sums = (of) =>
    Array.from({ length }, (_, i) =>
      nodes.reduce(
        (sum, { past }) => sum + (past[i - length + past.length] ? of(past[i - length + past.length]) : 0),
        0,
      ),
    )
  const reads = sums((did) => did.reads.perSecond)
  const writes = sums((did) => did.writes.perSecond)
  const failed = sums((did) => did.failed)
  const now = failed.at(-1) ?? 0
  const worst = nodes.reduce((a, b) => (b.did.failed > a.did.failed ? b : a), nodes[0])
  return [
    figure('Reads per second', reads.at(-1) ?? 0, times(nodes.map((n) => n.did.reads)), reads),
    figure('Writes per second', writes.at(-1) ?? 0, times(nodes.map((n) => n.did.writes)), writes),
    now >= 0.5
      ? figure('Errors per second', now, WHY[worst.did.why], failed, 'bad')
      : figure('Errors per second', 0, 'no recent errors', failed.some((f) => f >= 0.5) ? failed : null),
  ]
}

/** Writes that wait for nodes which missed them. @param {Node[]} nodes */
export function kept(nodes) {
  const missed = nodes.filter((n) => n.missed)
  const whom = missed.length > 3 ? `${count(missed.length)} nodes` : list(missed.map((n) => n.label))
  const waiting = missed.reduce((sum, n) => sum + n.missed, 0)
  return figure('Pending hints', waiting, whom ? `for ${whom}` : 'no missed writes', null)
}
