// The backups and spans in the location of this node's continuous backup. They are fetched only when the list is
// opened, because that costs requests to the bucket.

import { bytes, count, h, moment, part } from './dom.js'
import { session } from './session.js'

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {{id: string, error?: string, cluster: string, taken_at_ms: number, keys: number, keys_are_estimated: boolean, bytes: number, gaps: string[], is_continuous: boolean, is_in_future: boolean}} Backup */
/** @typedef {{cluster: string, from_ms: number, to_ms: number, bytes: number}} Span */
/** @typedef {{location: string, backups: Backup[], spans: Span[]}} Listing */

/** The newest rows of each table that are shown. */
const ROWS_MAX = 200

/** The digits of a cluster's ID that tell it from the others. */
const CLUSTER_DIGITS = 8

/** @param {string} title @param {string[]} heads @param {Child[][]} rows the oldest first @returns {HTMLElement} */
function table(title, heads, rows) {
  const shown = rows.slice(-ROWS_MAX).reverse()
  const head = h(
    'tr',
    null,
    heads.map((name) => h('th', { scope: 'col' }, name)),
  )
  const body = shown.map((cells) =>
    h(
      'tr',
      null,
      cells.map((cell) => h('td', null, cell)),
    ),
  )
  const caption = rows.length > ROWS_MAX ? `${title}: the newest ${ROWS_MAX} of ${count(rows.length)}` : title
  return h(
    'div',
    { role: 'group', tabindex: 0, 'aria-label': title },
    h('table', null, h('caption', null, caption), h('thead', null, head), h('tbody', null, body)),
  )
}

/** @param {Backup} backup @returns {Child[]} */
function backupRow(backup) {
  const name = h('code', null, backup.id)
  if (backup.error) return [name, '', '', '', h('span', { class: 'error' }, backup.error), '']
  const kind = backup.is_continuous ? 'base' : 'scheduled'
  const trouble = backup.is_in_future ? 'in the future' : backup.gaps.length > 0 && 'incomplete'
  return [
    name,
    moment(backup.taken_at_ms),
    `${backup.keys_are_estimated ? 'about ' : ''}${count(backup.keys)}`,
    bytes(backup.bytes),
    trouble ? h('span', { class: 'error' }, `${kind}, ${trouble}`) : kind,
    backup.cluster.slice(0, CLUSTER_DIGITS),
  ]
}

/** @param {Listing} listing @returns {Child} */
function tables({ location, backups, spans }) {
  const spanRows = spans.map((span) => [
    moment(span.from_ms),
    moment(span.to_ms),
    bytes(span.bytes),
    span.cluster.slice(0, CLUSTER_DIGITS),
  ])
  return [
    h('p', { class: 'dim' }, backups.length ? 'In ' : 'There is no backup in ', h('code', null, location)),
    spans.length > 0 && table('Any second can be restored', ['From', 'To', 'Deltas', 'Cluster'], spanRows),
    backups.length > 0 &&
      table('Backups', ['ID', 'Taken', 'Keys', 'Size', 'Kind', 'Cluster'], backups.map(backupRow)),
  ]
}

/** @returns {HTMLElement} */
export function backupList() {
  const content = part('div', { 'aria-live': 'polite' })
  const root = h(
    'details',
    { class: 'backup-list' },
    h('summary', null, 'All backups and spans'),
    content.root,
  )
  /** @param {string} text @returns {void} */
  const say = (text) => content.say(text, () => h('p', { class: 'dim' }, text))
  root.addEventListener('toggle', async () => {
    if (!root.hasAttribute('open')) return
    say('Reading the location…')
    try {
      /** @type {Listing} */
      const listing = await session.json('/v1/backup/list')
      content.say(listing, () => tables(listing))
    } catch (error) {
      say(`The backups cannot be listed here: ${error instanceof Error ? error.message : error}`)
    }
  })
  return root
}
