// The regions on the overview: their nodes, distances and lags, and what the loss of each would stop. The node has
// worked all of it out (`regions` in `GET /v1/health`).

import { count, h, part, plural, span } from './dom.js'

/** @typedef {import('./model.js').Model} Model */
/**
 * @typedef {object} Region
 * @property {string} name
 * @property {string[]} nodes
 * @property {number} nodes_down
 * @property {number} replicas
 * @property {number} voters
 * @property {boolean} has_raft_majority
 * @property {Record<string, number>} round_trips_ms by the name of another region
 * @property {{behind_ms?: number, hints: number, unverified_epochs: number, unreachable_since_ms?: number}} lag
 * @property {{stops: string[], continues: string[], loses: string}} if_lost
 *
 * A table cell's text, and whether that is bad news.
 * @typedef {[text: string, isBad?: boolean]} Cell
 * @typedef {[label: string, cells: Cell[]]} Row
 */

/** @type {Record<string, string>} */
const OPERATIONS = {
  default: 'GET and SET on the Cluster port',
  local: 'GET and SET with the quorum local',
  majority: 'GET and SET with a majority',
  each: 'GET and SET with the quorum each',
  paxos: 'Databases, counters and transactions',
  backups: 'Backups',
  raft: 'Adding, removing and restarting nodes',
}

/** @type {Record<string, string>} */
const LOSSES = { nothing: 'none', recent_writes: 'recent writes', keys: 'whole keys' }

/** N as the command line takes it. @param {{n: number, regions?: Record<string, number>}} config @returns {string} */
export const replication = ({ n, regions }) =>
  Object.entries(regions ?? {})
    .map((pair) => pair.join('='))
    .join() || String(n)

/** Which replicas R or W stands for. @param {number | string} quorum @returns {string} */
export function whichReplicas(quorum) {
  if (quorum === 'local') return 'a majority of the replicas in its own region'
  return quorum === 'each' ? 'a majority of the replicas in each region' : plural(Number(quorum), 'replica')
}

/** @param {Region} region @param {number} now milliseconds since 1970 @returns {Cell} */
function lag({ lag, nodes, nodes_down, replicas }, now) {
  const isDown = nodes_down === nodes.length
  const since = lag.unreachable_since_ms
  const parts = [
    isDown && (since ? `unreachable for ${span(Math.max(0, now - since))}` : 'unreachable'),
    lag.behind_ms && `${span(lag.behind_ms)} behind`,
    !isDown && replicas > 0 && lag.behind_ms === undefined && 'unknown',
    lag.hints > 0 && plural(lag.hints, 'hint'),
    lag.unverified_epochs > 0 && plural(lag.unverified_epochs, 'unverified epoch'),
  ]
  return [parts.filter(Boolean).join(', ') || 'none', isDown]
}

/** @param {Region[]} all @param {number} now @returns {Row[]} */
function facts(all, now) {
  const row = (/** @type {string} */ label, /** @type {(region: Region) => Cell} */ cell) =>
    /** @type {Row} */ ([label, all.map(cell)])
  const distance = (/** @type {Region} */ from, /** @type {string} */ to) =>
    Object.hasOwn(from.round_trips_ms, to) ? `${count(from.round_trips_ms[to])}\u00a0ms` : '–'
  return [
    row('Nodes alive', ({ nodes, nodes_down: down }) => [
      `${nodes.length - down} of ${nodes.length}`,
      down > 0,
    ]),
    row('Replicas of a key', ({ replicas }) => [count(replicas)]),
    row('Raft voters', (one) => [count(one.voters) + (one.has_raft_majority ? ', the majority' : '')]),
    ...all.map(({ name }) => row(`Round trip to ${name}`, (from) => [distance(from, name)])),
    row('Lag', (one) => lag(one, now)),
  ]
}

/** @param {Region[]} all @returns {Row[]} */
function losses(all) {
  const outlooks = all.map((region) => region.if_lost)
  const offered = [...outlooks[0].stops, ...outlooks[0].continues]
  /** @type {Row[]} */
  const rows = Object.entries(OPERATIONS)
    .filter(([name]) => offered.includes(name))
    .map(([name, label]) => [
      label,
      outlooks.map(({ stops }) => (stops.includes(name) ? ['stop', true] : ['work'])),
    ])
  /** @type {Cell[]} */
  const data = outlooks.map(({ loses }) => [LOSSES[loses] ?? loses, loses !== 'nothing'])
  return [...rows, ['Data lost with its disks', data]]
}

/** A table with a column for each region. Only the body is redrawn, so the table keeps the keyboard focus. @param {string} title */
function table(title) {
  const [head, body] = [part('tr'), part('tbody')]
  const all = h('table', null, h('thead', null, head.root), body.root)
  return {
    root: h('div', { role: 'group', tabindex: 0, 'aria-label': title }, all),
    /** @param {string[]} names @param {Row[]} rows @returns {void} */
    update(names, rows) {
      head.say(names, () => [title, ...names].map((name) => h('th', { scope: 'col' }, name)))
      body.say(rows, () =>
        rows.map(([label, cells]) =>
          h(
            'tr',
            null,
            h('th', { scope: 'row' }, label),
            cells.map(([text, isBad]) => h('td', { class: isBad && 'bad' }, text)),
          ),
        ),
      )
    },
  }
}

/** @returns {{root: HTMLElement, update: (model: Model) => void}} */
export function regions() {
  const [state, outlook] = [table('Region'), table('If this region is lost')]
  const root = h(
    'section',
    { class: 'regions', 'aria-label': 'Regions', hidden: true },
    state.root,
    outlook.root,
  )
  return {
    root,
    update(model) {
      const all = model.health?.regions ?? []
      root.hidden = !all.length
      if (!all.length) return
      const names = all.map((region) => region.name)
      state.update(names, facts(all, model.at))
      outlook.update(names, losses(all))
    },
  }
}
