// The document of `GET /v1/watch` as the screens want it: one list of nodes with all that is known of each, joined
// by id, and the partitions. Pure, but for the history that it is given.

const SAMPLES = 60 // kept for the small curves, one for each document

/**
 * What a node did in a second. `p50` and `p99` are milliseconds, null where nothing was asked.
 * @typedef {{perSecond: number, p50: number | null, p99: number | null}} Did
 * @typedef {{reads: Did, writes: Did, failed: number, why: string}} Sample
 *
 * @typedef {object} Node
 * @property {string} name
 * @property {string} label    its name, with the start of its id if another node has the same name
 * @property {string} id
 * @property {string} [region]
 * @property {string} zone
 * @property {number} weight
 * @property {string} http
 * @property {string} resp
 * @property {string | null} single its single-Redis port; null if it has not reported one
 * @property {string} peer
 * @property {number} boot
 * @property {string | null} version null if it has not reported one
 * @property {string} stage     where it is in a member's life
 * @property {boolean} here     whether it is not known to be down
 * @property {boolean} silent   whether it is there and could not be asked, as nodes of older versions cannot
 * @property {boolean} ready    whether most requests sent to it are served
 * @property {NodeHealth['restart'] | null} restart whether it may be restarted; null if it is no member
 * @property {{role: string, term: number, leader?: string, voters?: string[]} | null} raft
 * @property {{partitions: number, load_milli: number} | null} ring its part of the ring
 * @property {Sample} did       in the last second
 * @property {Sample[]} past    the oldest first
 * @property {Record<string, number>} keeps writes that it keeps for others, by their names
 * @property {number} missed    writes that others keep for it
 * @property {Record<string, number>} numbers
 * @property {any} epochs       as `GET /v1/epochs`
 * @property {any} transition   as `GET /v1/transition`
 * @property {number} awaySince milliseconds since 1970, 0 if it is here or nobody knows
 *
 * `set` is who holds it, as indices into the members of the ring; `gains` are the ids of those that are getting it.
 * @typedef {{set: number[], gains: string[], alive: number, state: 'full' | 'thin' | 'lost'}} Partition
 *
 * As `GET /v1/health`.
 * @typedef {object} NodeHealth
 * @property {string} id
 * @property {string} label
 * @property {'serving' | 'not_serving' | 'down' | 'unknown'} state
 * @property {number} [down_since_ms]
 * @property {number} missed_writes
 * @property {{answer: 'yes' | 'later' | 'no' | 'down', reason: string}} restart
 *
 * @typedef {object} Health
 * @property {(Omit<import('./health.js').Finding, 'level'> & {level: string})[]} findings
 * @property {NodeHealth[]} nodes
 * @property {{unavailable: number, map: string}} partitions
 * @property {import('./regions.js').Region[]} [regions]
 *
 * @typedef {object} Model
 * @property {number} at        milliseconds since 1970
 * @property {string} via       who told it
 * @property {string} cluster
 * @property {{partition_count: number, n: number, regions?: Record<string, number>, r: number | string, w: number | string} | null} config null before there is a cluster
 * @property {{name: string, location: string, at_ms: number, keys: number, bytes: number} | null} backup the last one
 * @property {{location: string, runner: string, is_running: boolean, stored_ms: number, lag_ms?: number | null, error?: string | null, left_out?: string[]}[]} followers continuous backups
 * @property {{tls?: boolean, password?: boolean, master_name?: string}} clients what they need to connect
 * @property {boolean} simulator whether this node runs experiments
 * @property {any} ring         as `GET /v1/ring`, with `next` while it changes
 * @property {Health | null} health as the node has assessed it
 * @property {Node[]} nodes     by region, zone and name
 * @property {Partition[]} partitions
 * @property {any} transition   how the ring changes, as the node says that knows most; null if it does not
 * @property {boolean} [stale]  whether nothing newer comes
 * @property {{user?: string, administer: boolean, read: boolean, write: boolean}} may what the one who watches may do
 */

/** Requests that the cluster did not do. What was refused was wrong itself, and is no failure. */
const FAILED = ['unavailable', 'overloaded', 'not_ready', 'uncertain']
const OPERATIONS = ['get', 'put', 'delete', 'update', 'scan']

/** What was before: needed for rates and curves. */
export class History {
  constructor() {
    this.at = 0
    /** @type {Map<string, Record<string, number>>} */
    this.numbers = new Map()
    /** @type {Map<string, Sample[]>} */
    this.samples = new Map()
    /** When each node that is away answered last. @type {Map<string, number>} */
    this.heard = new Map()
    /** The partitions as they were, and what they were made of: of 16,384 few change. @type {any} */
    this.ring = null
    this.there = ''
    /** @type {Partition[]} */
    this.partitions = []
  }
}

/** Several operations as one. @param {any} times @param {string[]} operations @returns {Did} */
function did(times, operations) {
  const asked = operations.map((operation) => times?.[operation]).filter((one) => one?.per_second)
  const perSecond = asked.reduce((sum, one) => sum + one.per_second, 0)
  if (!perSecond) return { perSecond: 0, p50: null, p99: null }
  const p50 = asked.reduce((sum, one) => sum + one.per_second * one.p50_us, 0) / perSecond / 1000
  return { perSecond, p50, p99: Math.max(...asked.map((one) => one.p99_us)) / 1000 }
}

/** @param {Record<string, number>} now @param {Record<string, number> | undefined} then @param {number} seconds */
function failures(now, then, seconds) {
  if (!then) return { failed: 0, why: '' }
  const rates = FAILED.map((outcome) => {
    const names = OPERATIONS.map((operation) => `requests operation=${operation} outcome=${outcome}`)
    const more = names.reduce((sum, name) => sum + Math.max(0, (now[name] ?? 0) - (then[name] ?? 0)), 0)
    return { outcome, rate: more / seconds }
  }).sort((a, b) => b.rate - a.rate)
  return {
    failed: rates.reduce((sum, { rate }) => sum + rate, 0),
    why: rates[0].rate ? rates[0].outcome : '',
  }
}

/** The samples of a node with the newest. @param {string} id @param {any} told @param {number} t @param {History} history */
function remember(id, told, t, history) {
  const numbers = told?.status.numbers ?? {}
  const seconds = Math.max(0.2, (t - history.at) / 1000)
  const sample = {
    reads: did(told?.times, ['get']),
    writes: did(told?.times, ['put', 'delete', 'update']),
    ...failures(numbers, history.numbers.get(id), seconds),
  }
  const past = [...(history.samples.get(id) ?? []), sample].slice(-SAMPLES)
  history.samples.set(id, past)
  if (told) {
    history.numbers.set(id, numbers)
    history.heard.set(id, t)
  } else history.numbers.delete(id)
  return past
}

/** @param {any} document @param {History} history @returns {Model} */
export function model(document, history) {
  const known = new Map(Object.values(document.nodes ?? {}).map((told) => [told.id, told]))
  /** @type {Health | null} */
  const health = document.health ?? null
  const assessed = new Map(health?.nodes.map((one) => [one.id, one]))
  const ring = document.ring?.partitions ? document.ring : null
  const onRing = new Map((ring?.members ?? []).map((/** @type {any} */ m) => [m.id, m]))

  /** @param {any} m @returns {Node} */
  const node = (m) => {
    const told = known.get(m.id)
    const { status } = told ?? {}
    const said = assessed.get(m.id)
    const here = said && said.state !== 'unknown' ? said.state !== 'down' : m.alive
    const numbers = status?.numbers ?? {}
    const past = remember(m.id, told, document.t, history)
    return {
      ...m,
      label: said?.label ?? m.name,
      here,
      silent: here && !told,
      boot: status?.boot ?? m.boot,
      version: status?.version ?? null,
      single: status?.single ?? null,
      ready: said?.state === 'serving',
      restart: said?.restart ?? null,
      raft: status?.raft ?? null,
      ring: onRing.get(m.id) ?? null,
      did: past[past.length - 1],
      past,
      keeps: told?.hints ?? {},
      missed: said?.missed_writes ?? 0,
      numbers,
      epochs: told?.epochs ?? null,
      transition: told?.transition ?? null,
      awaySince: here ? 0 : (said?.down_since_ms ?? history.heard.get(m.id) ?? 0),
    }
  }
  /** @type {Node[]} */
  const nodes = (document.members?.members ?? []).map(node)
  nodes.sort(
    (a, b) =>
      collate(a.region ?? '', b.region ?? '') || a.zone.localeCompare(b.zone) || collate(a.label, b.label),
  )
  history.at = document.t

  const changes = nodes.map((n) => n.transition).filter((change) => change && change.stage !== 'stable')
  return {
    at: document.t,
    via: document.via,
    cluster: document.cluster,
    config: document.config ?? null,
    backup: document.last_backup ?? null,
    followers: document.continuous_backups ?? [],
    clients: document.clients ?? {},
    simulator: document.simulator ?? false,
    ring,
    health,
    nodes,
    partitions: partitions(ring, nodes, health?.partitions.map ?? '', history),
    transition: changes.sort((a, b) => b.version - a.version)[0] ?? null,
    may: document.may ?? { administer: false, read: false, write: false },
  }
}

/** `node-2` stands before `node-10`. */
const collate = new Intl.Collator('en', { numeric: true }).compare

/** The characters of the map of partitions. @type {Record<string, Partition['state']>} */
const STATES = { '.': 'full', d: 'thin', x: 'lost' }

/** @param {any} ring @param {Node[]} nodes @param {string} map @param {History} history */
function partitions(ring, nodes, map, history) {
  const there = nodes.map((node) => `${node.id}${node.here}`).join() + map
  if (history.ring !== ring || history.there !== there) {
    history.partitions = ring ? count(ring, nodes, map) : []
    history.ring = ring
    history.there = there
  }
  return history.partitions
}

/** How many replicas of each partition are there. @param {any} ring @param {Node[]} nodes @param {string} map @returns {Partition[]} */
function count(ring, nodes, map) {
  const ids = new Set(nodes.filter((node) => node.here).map((node) => node.id))
  const here = ring.members.map((/** @type {any} */ m) => ids.has(m.id))
  return ring.partitions.map((/** @type {number[]} */ set, /** @type {number} */ i) => ({
    set,
    gains: ring.next ? gains(ring, set, i) : [],
    alive: set.filter((index) => here[index]).length,
    state: STATES[map[i]] ?? 'thin',
  }))
}

/** Who gets a partition when the ring has changed. The next ring has members of its own. @param {any} ring @param {number[]} set @param {number} partition @returns {string[]} */
function gains({ members, next }, set, partition) {
  const now = set.map((index) => members[index].id)
  const then = (next.partitions[partition] ?? []).map((/** @type {number} */ index) => next.members[index])
  return then
    .filter((/** @type {any} */ member) => member && !now.includes(member.id))
    .map((/** @type {any} */ member) => member.id)
}
