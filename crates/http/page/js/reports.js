// The reports of the screen Diagnostics: each turns a document of the HTTP API into tables.

import { linkTo } from './data/keyspaces.js'
import { bytes, count, h, list, moment, plain, plural, span } from './dom.js'
import { backlogKinds, FILE_KINDS, known } from './usage.js'
import { decode, keyText, kindOf } from './value.js'

/**
 * @typedef {import('./dom.js').Child} Child
 * @typedef {import('./usage.js').Count} Count
 * @typedef {import('./usage.js').Disk} Disk
 * @typedef {{database: number | null, key: string, key_bytes: number}} Key
 * @typedef {Key & {reads_per_second: number, writes_per_second: number, share: number}} HotKey
 * @typedef {Key & {type: string, bytes: number}} BigKey
 * @typedef {{node: string, at_ms: number, duration_us: number, database: number | null, command: string[],
 *   address: string, client_name: string}} SlowCommand
 * @typedef {{command: string, calls: number, total_us: number, p99_us: number | null}} Command
 * @typedef {{node: string, address: string, name: string, library: string, user: string | null, database: number | null,
 *   age_s: number, idle_s: number, command: string | null, subscriptions: number, unread_bytes: number}} Connection
 */

/**
 * A column: its title, its class, and its cell. A small screen leaves out those of the class `extra`.
 * @template R @typedef {[string, string, (row: R) => Child]} Column
 */

/** @template R @param {string} title @param {R[]} rows @param {Column<R>[]} columns @param {Child} [note] @returns {HTMLElement} */
function table(title, rows, columns, note) {
  const heads = columns.map(([text, name]) => h('th', { scope: 'col', class: name }, text))
  const cells = (/** @type {R} */ row) => columns.map(([, name, cell]) => h('td', { class: name }, cell(row)))
  const body = rows.map((row) => h('tr', null, cells(row)))
  return h(
    'section',
    { 'aria-label': title, tabindex: '0' },
    h('h2', null, title),
    note && h('p', { class: 'dim' }, note),
    rows.length > 0 && h('table', null, h('thead', null, h('tr', null, heads)), h('tbody', null, body)),
  )
}

/** @param {number} part from 0 to 1 @returns {HTMLElement} */
function bar(part) {
  const filled = h('span')
  filled.style.width = `${Math.min(1, part || 0) * 100}%`
  return h('span', { class: 'bar', 'aria-hidden': 'true' }, filled)
}

/** @param {{database: number | null}} row @returns {string} */
const databaseOf = ({ database }) => String(database ?? 'cluster')

/** A name of which only the start is known leads nowhere. @param {Key} row @returns {Child} */
function keyLink(row) {
  if (decode(row.key).length < row.key_bytes) return h('code', null, `${keyText(row.key)}…`)
  const href = linkTo(databaseOf(row), row.key)
  return h('a', { href }, h('code', null, row.key ? keyText(row.key) : '""'))
}

/** @param {number} perSecond @returns {string} */
const rate = (perSecond) =>
  perSecond >= 100 || !perSecond ? count(perSecond) : perSecond.toFixed(perSecond < 1 ? 2 : 1)

/** @param {number} us @returns {string} */
const duration = (us) => (us < 1000 ? `${Math.round(us)}\u00a0µs` : span(us / 1000))

/** @param {number} seconds @returns {string} */
const whole = (seconds) => (seconds < 10 ? `${seconds}\u00a0s` : span(seconds * 1000))

/** How complete and how old a count is, and the progress of the next one. @param {Count} count @returns {Child} */
function coverage({ partitions, partitions_counted: counted, counted_at_ms: at, counting }) {
  const records = counting.reduce((sum, node) => sum + node.records, 0)
  return [
    at !== null && [' Counted at ', moment(at), '.'],
    at !== null &&
      counted < partitions &&
      h('strong', null, ` Only ${count(counted)} of ${plural(partitions, 'partition')} are counted.`),
    counting.length > 0 && ` Counting now: ${plural(records, 'record')} read.`,
  ]
}

/** @param {{window_ms: number, per_second: number, keys: HotKey[]}} body @returns {Child} */
export function hotKeys({ window_ms, per_second, keys }) {
  const last = `the last ${whole(Math.round(window_ms / 1000))}`
  return table(
    'Most used keys',
    keys,
    [
      ['Database', 'short', databaseOf],
      ['Key', 'name', keyLink],
      ['Reads/s', 'figure', (key) => rate(key.reads_per_second)],
      ['Writes/s', 'figure', (key) => rate(key.writes_per_second)],
      ['Share', 'figure extra', (key) => [`${(key.share * 100).toFixed(1)}\u00a0%`, bar(key.share)]],
    ],
    keys.length
      ? `Estimated from a sample of ${last}. All keys together: ${rate(per_second)} reads and writes per second.`
      : `No key was used in ${last}.`,
  )
}

/** @param {{keys: BigKey[], count: Count}} body @returns {Child} */
export function bigKeys({ keys, count }) {
  const isEmpty = !keys.length && count.partitions_counted > 0
  return table(
    'Biggest keys',
    keys,
    [
      ['Database', 'short', databaseOf],
      ['Key', 'name', keyLink],
      ['Type', 'short', (key) => kindOf(key.type)],
      ['Size', 'figure', (key) => [bytes(key.bytes), bar(key.bytes / keys[0].bytes)]],
    ],
    [isEmpty ? 'There are no keys.' : 'Sizes are those of one copy, uncompressed.', coverage(count)],
  )
}

/** @param {{threshold_us: number | null, entries: SlowCommand[], commands: Command[]}} body @returns {Child} */
export function slowLog({ threshold_us: threshold, entries, commands }) {
  const note =
    threshold === null
      ? 'The slow log is off. Set slowlog-log-slower-than with CONFIG SET.'
      : `${entries.length ? 'The latest commands that took' : 'The slow log has no command of'} ${duration(threshold)} or more.`
  return [
    table(
      'Slow log',
      entries,
      [
        ['Time', 'short', (one) => moment(one.at_ms)],
        ['Took', 'figure', (one) => duration(one.duration_us)],
        ['Database', 'short', databaseOf],
        ['Command', 'name', (one) => h('code', null, one.command.map(keyText).join(' '))],
        ['Node', 'extra', (one) => one.node],
        ['Client', 'extra', (one) => `${one.address} ${plain(one.client_name)}`],
      ],
      note,
    ),
    commands.length > 0 &&
      table(
        'Time by command',
        commands,
        [
          ['Command', 'name', (one) => h('code', null, one.command)],
          ['Calls', 'figure', (one) => count(one.calls)],
          ['Mean', 'figure', (one) => duration(one.total_us / one.calls)],
          ['p99 below', 'figure', (one) => (one.p99_us === null ? 'above 4 s' : duration(one.p99_us))],
          [
            'Total',
            'figure extra',
            (one) => [duration(one.total_us), bar(one.total_us / commands[0].total_us)],
          ],
        ],
        'All calls since the nodes started.',
      ),
  ]
}

/** @param {{total: number, hosts: {host: string, connections: number}[], connections: Connection[]}} body @returns {Child} */
export function clients({ total, hosts, connections }) {
  if (!total) return table('Connections', [], [], 'No Redis client is connected.')
  return [
    table('Hosts', hosts, [
      ['Host', 'name', (one) => h('code', null, one.host)],
      ['Connections', 'figure', (one) => [count(one.connections), bar(one.connections / total)]],
    ]),
    table(
      'Connections',
      connections,
      [
        ['Node', 'extra', (one) => one.node],
        ['Client', 'name', (one) => [h('code', null, one.address), ' ', plain(one.name)]],
        ['Library', 'extra', (one) => plain(one.library)],
        ['User', 'extra', (one) => one.user ?? 'not logged in'],
        ['Database', 'short', databaseOf],
        ['Last command', 'short', (one) => one.command ?? ''],
        ['Idle', 'figure', (one) => whole(one.idle_s)],
        ['Age', 'figure extra', (one) => whole(one.age_s)],
        ['Unread', 'figure extra', (one) => bytes(one.unread_bytes)],
      ],
      `${count(connections.length)} of ${plural(total, 'connection')}, the most recently active first.`,
    ),
  ]
}

/** @param {Disk} body @returns {Child} */
export function disk({ nodes, databases, total, count: counted }) {
  /** @type {Column<Disk['nodes'][number]>} */
  const name = ['Node', 'name', (one) => h('a', { href: `#/node/${one.id}` }, one.node)]
  const full = (/** @type {Disk['nodes'][number]} */ { free_bytes: free, total_bytes: size }) =>
    size ? [`${Math.round((1 - (free ?? 0) / size) * 100)}\u00a0%`, bar(1 - (free ?? 0) / size)] : '–'
  /** @type {Column<Disk['nodes'][number]>[]} */
  const files = FILE_KINDS.map(([kind, title]) => [title, 'figure', (one) => bytes(one.files[kind])])
  /** @type {Column<Disk['nodes'][number]>[]} */
  const backlog = backlogKinds(nodes).map(([kind, title]) => [
    title,
    'figure',
    (node) => known(node.compaction?.[kind], bytes),
  ])
  const stalled = nodes.filter((node) => node.compaction?.stalled).map(({ node }) => node)
  return [
    table(
      'Free space',
      nodes,
      [
        name,
        ['Data directory', 'figure', (one) => bytes(one.used_bytes)],
        ['Free', 'figure', (one) => known(one.free_bytes, bytes)],
        ['Reserve', 'figure extra', (one) => known(one.reserve_bytes, bytes)],
        ['Disk', 'figure extra', (one) => known(one.total_bytes, bytes)],
        ['Full', 'figure', full],
      ],
      'A node refuses new data when its free space falls below the reserve.',
    ),
    table('Files', nodes, [name, ...files], 'Allocated blocks, as du counts them.'),
    table(
      'Compaction',
      nodes,
      [name, ...backlog],
      [
        'Garbage is the space of overwritten and deleted values. The debt is what compaction has still to merge.',
        stalled.length > 0 &&
          h('strong', null, ` Compaction is stalled on ${list(stalled)}: check the free space and the log.`),
      ],
    ),
    table(
      'Databases',
      databases.filter((one) => one.bytes || one.tombstones),
      [
        ['Database', 'name', databaseOf],
        ['Keys', 'figure', (one) => count(one.keys)],
        ['Tombstones', 'figure', (one) => count(one.tombstones)],
        ['Tombstone size', 'figure extra', (one) => bytes(one.tombstone_bytes)],
        ['Size', 'figure', (one) => [bytes(one.bytes), bar(one.bytes / total.bytes)]],
      ],
      [
        counted.partitions_counted > 0 &&
          `${plural(total.keys, 'key')} and ${bytes(total.bytes)} in one copy, uncompressed.`,
        coverage(counted),
      ],
    ),
  ]
}
