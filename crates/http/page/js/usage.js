// What the cluster holds and uses: keys, memory, disk and clients. Keys and files come from `GET /v1/disk`, because the
// nodes have to count them; the rest comes with the watch stream.

import { bytes, count, h, list, moment, plural, prose } from './dom.js'
import { poll } from './poll.js'

/**
 * @typedef {import('./model.js').Node} Node
 * @typedef {{node: string, id: string, reason: string}} Missing
 * @typedef {{keys: number, bytes: number, tombstones: number, tombstone_bytes: number}} Totals
 *
 * @typedef {object} Count
 * @property {number} partitions
 * @property {number} partitions_counted
 * @property {number | null} counted_at_ms
 * @property {{node: string, records: number, partitions_done: number, partitions: number}[]} counting
 *
 * @typedef {'garbage_bytes' | 'debt_bytes' | 'snapshot_bytes' | 'unconverted_bytes'} BacklogKind
 * @typedef {Record<BacklogKind, number> & {stalled: boolean}} Compaction
 *
 * @typedef {object} NodeDisk
 * @property {string} node
 * @property {string} id
 * @property {number} used_bytes
 * @property {Record<keyof typeof FILES, number>} files
 * @property {number | null} free_bytes
 * @property {number | null} total_bytes
 * @property {number | null} reserve_bytes
 * @property {Totals | null} records
 * @property {Compaction | null} [compaction] older versions lack it
 *
 * @typedef {object} Disk as `GET /v1/disk`
 * @property {Totals} total
 * @property {(Totals & {database: number | null})[]} databases
 * @property {NodeDisk[]} nodes
 * @property {Count} count
 * @property {Missing[]} missing
 */

/** The kinds of files in a data directory. */
export const FILES = {
  engine: 'Storage engine',
  wal: 'WAL',
  hints: 'Hints',
  epoch_index: 'Epoch index',
  other: 'Other',
}

/** Each kind with its title. */
export const FILE_KINDS = /** @type {[keyof typeof FILES, string][]} */ (Object.entries(FILES))

/** The sizes of compaction to show for these nodes, with their titles. @param {NodeDisk[]} nodes @returns {[BacklogKind, string][]} */
export function backlogKinds(nodes) {
  /** @type {[BacklogKind, string][]} */
  const occasional = [
    ['snapshot_bytes', 'Held by snapshots'],
    ['unconverted_bytes', 'To convert'],
  ]
  return [
    ['garbage_bytes', 'Garbage'],
    ['debt_bytes', 'Compaction debt'],
    ...occasional.filter(([kind]) => nodes.some((node) => node.compaction?.[kind])),
  ]
}

/** A count that is older than this is shown with its time, in milliseconds. */
const OLD_MS = 60e3

/** How long to wait before asking for a count again. @param {{count: Count} | null} body @returns {number} */
export const countPause = (body) => (body?.count.counting.length ? 500 : 5000)

/** Follows `GET /v1/disk`. @param {(disk: Disk | null) => void} show @returns {() => void} stops it */
export const followDisk = (show) => poll('/v1/disk', countPause, show)

/** A figure of a node. Null if the node does not report it. @param {Node} node @param {string} name @returns {number | null} */
export const reported = (node, name) => (node.version ? (node.numbers[name] ?? 0) : null)

/** @param {number | null | undefined} value @param {(value: number) => string} format @returns {string} */
export const known = (value, format) => (value === null || value === undefined ? '–' : format(value))

/** Nodes before feature level 8 do not report their version. @param {Node} node @returns {string} */
export const versionOf = (node) => node.version ?? (node.here ? 'older' : '')

/** @param {string} label @param {string} tab @param {string} value @param {any} note @returns {HTMLElement} */
const figure = (label, tab, value, note) =>
  h(
    'div',
    { class: 'figure' },
    h('h2', null, tab ? h('a', { href: `#/diagnostics/${tab}` }, label) : label),
    h('p', { class: 'big' }, value),
    h('p', { class: 'dim' }, typeof note === 'string' ? prose(note) : note),
  )

/** @param {string[]} names @returns {string} */
const without = (names) =>
  names.length ? `, without ${names.length > 3 ? plural(names.length, 'node') : list(names)}` : ''

/** @param {Disk | null} disk @param {number} at @returns {HTMLElement} */
function keys(disk, at) {
  const { partitions = 0, partitions_counted: counted = 0, counted_at_ms: then } = disk?.count ?? {}
  if (!disk || !counted) return figure('Keys', 'big', '–', disk?.count.counting.length ? 'counting…' : '')
  return figure('Keys', 'big', count(disk.total.keys), [
    `${bytes(disk.total.bytes)} of data`,
    counted < partitions && `, in ${count(counted)} of ${plural(partitions, 'partition')}`,
    then && at - then > OLD_MS ? [', counted at ', moment(then)] : null,
  ])
}

/** @param {Disk | null} disk @returns {HTMLElement} */
function space(disk) {
  if (!disk?.nodes.length) return figure('Disk used', 'disk', '–', '')
  const used = disk.nodes.reduce((sum, node) => sum + node.used_bytes, 0)
  const free = disk.nodes.flatMap((node) => node.free_bytes ?? [])
  const where = disk.nodes.length > 1 ? ' on the fullest node' : ''
  const note = free.length ? `${bytes(Math.min(...free))} free${where}` : 'free space unknown'
  return figure('Disk used', 'disk', bytes(used), note + without(disk.missing.map(({ node }) => node)))
}

/** The figures of the whole cluster. @param {import('./model.js').Model} model @param {Disk | null} disk @returns {HTMLElement[]} */
export function usage({ nodes, at }, disk) {
  const reporting = nodes.filter((node) => node.version)
  const absent = without(nodes.filter((node) => !node.version).map((node) => node.label))
  const sum = (/** @type {string} */ name) =>
    reporting.reduce((sum, node) => sum + (node.numbers[name] ?? 0), 0)
  const isLimited = reporting.every((node) => node.numbers.memory_limit_bytes)
  const limit = isLimited ? `of ${bytes(sum('memory_limit_bytes'))}` : 'no limit'
  return [
    keys(disk, at),
    figure('Memory', '', known(sum('memory_used_bytes') || null, bytes), limit + absent),
    space(disk),
    figure('Clients', 'clients', count(sum('redis_connections')), `Redis connections${absent}`),
  ]
}
