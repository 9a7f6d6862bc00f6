// One node: may it be restarted, what does it do, what does it hold.

import { bytes, command, count, h, list, part, span, write } from './dom.js'
import { figures } from './figures.js'
import { findings } from './health.js'
import { grave } from './marks.js'
import { state } from './nodes.js'
import { forHere } from './session.js'
import { backlogKinds, FILE_KINDS, followDisk, known, reported, versionOf } from './usage.js'

/** @typedef {import('./model.js').Model} Model @typedef {import('./model.js').Node} Node */
/** @typedef {import('./usage.js').NodeDisk} NodeDisk */

/** The answer to the question at night. @param {Node} node @returns {[import('./health.js').Level, string]} */
function answer(node) {
  const may = node.restart
  if (!may) return ['note', 'This node is not a member of the cluster.']
  if (may.answer === 'down') return ['stop', 'The details below come from the other nodes.']
  if (may.answer === 'no') return ['watch', `Do not stop this node now: ${may.reason}.`]
  if (may.answer === 'later') return ['watch', `Wait before you restart this node: ${may.reason}.`]
  return [
    'well',
    node.ring
      ? 'You can restart this node: every partition keeps a quorum without it.'
      : 'You can stop this node: it holds no data.',
  ]
}

/** @param {string | Element} label @param {any} value */
const fact = (label, value) =>
  value === undefined || value === null || value === false || value === ''
    ? null
    : h('div', null, h('dt', null, label), h('dd', null, value))
const code = (/** @type {any} */ text) => (text ? h('code', null, text) : null)
const group = (/** @type {string} */ title, /** @type {any[]} */ ...facts) =>
  h('section', null, h('h2', null, title), h('dl', null, facts))

/** @param {number | undefined} part @param {number | undefined} whole @returns {string} */
const outOf = (part, whole) => known(part, bytes) + (whole ? ` of ${bytes(whole)}` : '')

/** @param {Node} node @param {NodeDisk | undefined} disk */
function facts(node, disk) {
  const n = node.numbers
  const waits = node.epochs?.blocked_by?.map((/** @type {any} */ b) => b.name) ?? []
  const keeps = Object.entries(node.keeps)
    .filter(([, many]) => many)
    .map(([name, many]) => `${count(many)} for ${name}`)
  const ahead = n.clock_ahead_seconds
  return [
    group(
      'Data',
      fact('Keys', node.here && known(disk?.records?.keys, count)),
      fact('Size, uncompressed', disk?.records && bytes(disk.records.bytes)),
      fact('Tombstones', disk?.records && count(disk.records.tombstones)),
      fact('Partitions', count(node.ring?.partitions ?? 0)),
      fact('Load', node.ring && `${Math.round(node.ring.load_milli / 10)} % of its fair share`),
      fact(
        'Hints for this node',
        node.missed ? `${count(node.missed)}, stored on other nodes` : node.here && 'none',
      ),
      fact('Hints stored here', node.here && (keeps.length ? list(keeps) : 'none')),
    ),
    node.here &&
      group(
        'Resources',
        fact('Redis clients', known(reported(node, 'redis_connections'), count)),
        fact('Memory', outOf(n.memory_used_bytes, n.memory_limit_bytes)),
        fact('Disk free', outOf(disk?.free_bytes ?? n.disk_free_bytes, n.disk_total_bytes)),
        fact('On disk', known(disk?.used_bytes, bytes)),
        disk &&
          FILE_KINDS.map(([kind, title]) =>
            fact(h('span', { class: 'part' }, title), bytes(disk.files[kind])),
          ),
        disk &&
          backlogKinds([disk]).map(([kind, title]) => fact(title, known(disk.compaction?.[kind], bytes))),
        fact('Compaction', disk?.compaction?.stalled && h('strong', null, 'stalled')),
      ),
    node.here &&
      group(
        'Replication',
        fact('Reads with a mismatch', count(n.read_disagreements ?? 0)),
        fact('Read repairs', count(n.read_repairs ?? 0)),
        fact('Verified up to', `epoch ${node.epochs?.settled ?? '–'}`),
        fact('Verification waits for', waits.length ? waits.join(', ') : 'no node'),
        fact(
          'Clock',
          ahead !== undefined &&
            `${span(Math.abs(ahead) * 1000)} ${ahead < 0 ? 'behind' : 'ahead of'} the other nodes`,
        ),
      ),
    group(
      'Identity',
      fact(
        'Web page',
        node.here &&
          node.http &&
          h('a', { href: `${location.protocol}//${node.http}/`, rel: 'noreferrer' }, node.http),
      ),
      fact('Single-Redis port', code(node.single)),
      fact('Redis Cluster port', code(node.resp)),
      fact('Peer address', code(node.peer)),
      fact('Version', versionOf(node)),
      node.region && fact('Region', node.region),
      fact('Zone', node.zone),
      fact('Node id', code(node.id)),
      fact('Starts', count(node.boot)),
      fact('Raft', node.raft && `${node.raft.role}, term ${node.raft.term}`),
    ),
  ]
}

/** @param {string[]} parts */
export function node([name = '']) {
  const title = h('h1', { 'aria-live': 'polite' })
  const said = part('div', { class: 'standing' })
  const does = h('div', { class: 'figures' })
  const knows = part('div', { class: 'facts' })
  /** @type {NodeDisk[]} */
  let disks = []
  return {
    waits: true,
    close: followDisk((counted) => (disks = counted?.nodes ?? [])),
    root: h(
      'div',
      { class: 'onenode' },
      h('p', { class: 'chapter' }, h('a', { href: '#/' }, 'All nodes')),
      title,
      said.root,
      does,
      knows.root,
    ),
    /** @param {Model} model */
    update(model) {
      const node = model.nodes.find((n) => n.id === name) ?? model.nodes.find((n) => n.name === name)
      const now = node ? `${node.label}: ${state(node, model.at).text}` : `The cluster has no node ${name}.`
      write(title, now)
      if (!node) return
      const [level, text] = answer(node)
      const own = node.ready ? undefined : findings(model).find((one) => one.nodes?.includes(node.id))
      said.say([level, text, own], () =>
        own
          ? [
              grave(own.level),
              h(
                'div',
                null,
                h('strong', null, own.why),
                own.todo.map((one) =>
                  h('p', null, one.text, one.command && [' ', command(forHere(one.command))]),
                ),
              ),
            ]
          : [grave(level), h('strong', null, text)],
      )
      does.replaceChildren(...(node.here && !node.silent ? figures([node]) : []))
      const disk = disks.find(({ id }) => id === node.id)
      knows.say([node.numbers, node.here, node.epochs, node.missed, node.keeps, disk], () =>
        facts(node, disk),
      )
    },
  }
}
