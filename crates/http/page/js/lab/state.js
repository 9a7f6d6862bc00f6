// What the events say about one moment. The screen asks for a moment and draws it; nothing on it lives by itself. So to
// go back is to look at an earlier moment.

/**
 * @typedef {import('./types.js').Happening} Happening @typedef {import('./types.js').Stored} Stored
 * @typedef {import('./types.js').Asked} Asked @typedef {import('./types.js').Flight} Flight
 */

/**
 * A node at one moment. `is`: up, down, paused or absent; `offset` and `slow` in milliseconds;
 * `role`: candidate or serving, for a sequencer; `pending`: the batch that it has accepted and not applied.
 * @typedef {{
 *   id: number, is: string, slow: number, offset: number, holds: Map<string, Stored>, hints: {for: number, key: string}[],
 *   believes: Record<number, string>, term: number, leader: number, epoch: number, settled: number,
 *   syncs: {from: number, to: number}[], role: string, pending: {batch: number, key: string} | null,
 *   log: Record<number, Entry>,
 * }} Peer
 */

/**
 * An entry of a Raft log. `is`: appended or applied.
 * @typedef {{term: number, command: string | null, is: string}} Entry
 */

/** Messages that are lost stay to be seen for so long, as a part of the time that they would have taken. */
const LOST_STAYS = 0.8

/** @param {number} id @param {Happening} cluster @returns {Peer} */
const newcomer = (id, cluster) => ({
  id,
  is: 'up',
  slow: 0,
  offset: 0,
  holds: new Map(),
  hints: [],
  believes: {},
  term: cluster.term ?? 0,
  leader: cluster.leader ?? 0,
  epoch: cluster.epoch ?? 0,
  settled: 0,
  syncs: [],
  role: '',
  pending: null,
  log: {},
})

export class State {
  /** @param {Happening} cluster the first event: what the cluster was like when the run began */
  constructor(cluster) {
    this.at = 0
    this.cluster = cluster
    /** @type {Peer[]} by number; nobody has the number 0 */
    this.nodes = [
      newcomer(0, cluster),
      ...cluster.nodes.map((/** @type {string} */ _, /** @type {number} */ i) => newcomer(i + 1, cluster)),
    ]
    /** @type {Map<string, Asked>} */
    this.requests = new Map()
    /** @type {Flight[]} */
    this.flights = []
    /** @type {Set<string>} pairs of nodes, the smaller first: `2-5` */
    this.cuts = new Set()
    /** @type {Record<string, number[]>} */
    this.replicas = Object.fromEntries(
      Object.entries(cluster.keys ?? {}).map(([key, { replicas }]) => [key, replicas]),
    )
    /** The replicas in the next ring, while the ring changes. @type {Record<string, number[]>} */
    this.planned = {}
    this.stage = 'stable'
    this.law = { n: cluster.n, r: cluster.r, w: cluster.w }
  }

  /** @param {number} id */
  node(id) {
    while (this.nodes.length <= id)
      this.nodes.push({ ...newcomer(this.nodes.length, this.cluster), is: 'absent' })
    return this.nodes[id]
  }

  /** What each replica of a key has, in the words of the signs. @param {string} key */
  standing(key) {
    const replicas = [...new Set([...(this.replicas[key] ?? []), ...(this.planned[key] ?? [])])]
    /** @type {Stored | undefined} */
    let best
    for (const id of replicas) {
      const one = this.node(id).holds.get(key)
      if (one && (!best || newer(one, best))) best = one
    }
    return replicas.map((id) => {
      const record = this.node(id).holds.get(key)
      const kind = !record
        ? this.cluster.isPart
          ? 'asked'
          : 'none'
        : best && newer(best, record)
          ? 'older'
          : 'newest'
      return { node: id, record, kind }
    })
  }

  /** The requests that are shown: those under way, or else the last, and what went on beside it. @param {string} key */
  asking(key) {
    const mine = [...this.requests.values()].filter((q) => q.key === key)
    const last = mine.at(-1)
    return mine.filter((q) => !q.outcome || (last && (q.ended ?? 0) >= last.at)).slice(-2)
  }
}

/** Whether a version is greater than another. @param {Stored} a @param {Stored} b */
export const newer = (a, b) => a.stamp > b.stamp || (a.stamp === b.stamp && a.by > b.by)

const UNCOUNTED = { got: 0, from: [], next: undefined }

const pair = (/** @type {number} */ a, /** @type {number} */ b) => `${Math.min(a, b)}-${Math.max(a, b)}`

/** @type {Record<string, (state: State, event: any) => void>} */
const APPLY = {
  message: (x, e) => {
    x.flights.push(e)
  },
  lost: (x, e) => {
    const i = x.flights.findIndex((m) => m.id === e.id)
    if (i >= 0) x.flights[i] = { ...x.flights[i], lost: e.at }
  },
  request: (x, e) => {
    x.requests.set(e.request, {
      ...e,
      id: e.request,
      got: 0,
      from: [],
      outcome: null,
      ended: null,
      votes: false,
    })
    x.replicas[e.key] = e.replicas
  },
  // A Paxos round counts anew when it goes from promises to acceptances.
  stamped: (x, e) => change(x, e, (q) => ({ record: e.record, ...(q.votes && UNCOUNTED) })),
  counted: (x, e) =>
    change(x, e, (q) => ({
      got: e.got,
      need: e.need ?? q.need,
      of: e.of ?? q.of,
      next: e.next,
      from: [...q.from, e.from],
    })),
  vote: (x, e) => change(x, e, () => ({ votes: true, ...UNCOUNTED })),
  done: (x, e) => change(x, e, () => ({ outcome: e.outcome, result: e.record, reply: e.reply, ended: e.at })),
  holds: (x, e) => {
    x.node(e.node).holds.set(e.key, { ...e.record, since: e.at })
    if (e.how === 'batch') x.node(e.node).pending = null
  },
  sequencer: (x, e) => {
    if (e.is === 'serving') for (const node of x.nodes) node.role = ''
    x.node(e.node).role = e.is
  },
  batch: (x, e) => {
    if (e.is === 'pending') x.node(e.node).pending = e.record ? { batch: e.batch, key: e.key } : null
  },
  had: (x, e) => {
    if (e.record) x.node(e.node).holds.set(e.key, e.record)
  },
  collected: (x, e) => {
    x.node(e.node).holds.delete(e.key)
  },
  sync: (x, e) => {
    x.node(e.node).syncs.push({ from: e.at, to: e.at + e.takes })
  },
  hint: (x, e) => {
    const hints = x.node(e.node).hints
    if (e.is === 'kept') hints.push({ for: e.for, key: e.key })
    else {
      const i = hints.findIndex((one) => one.for === e.for && (e.key === undefined || one.key === e.key))
      if (i >= 0) hints.splice(i, 1)
    }
  },
  node: (x, e) => {
    Object.assign(x.node(e.node), { is: e.is, syncs: [] }, e.is === 'down' && { role: '' })
  },
  disk: (x, e) => {
    x.node(e.node).slow = e.slow
  },
  clock: (x, e) => {
    x.node(e.node).offset = e.offset
  },
  link: (x, e) => {
    x.cuts[e.is === 'cut' ? 'add' : 'delete'](pair(e.from, e.to))
  },
  believes: (x, e) => {
    x.node(e.node).believes[e.of] = e.is
  },
  raft: (x, e) => {
    Object.assign(x.node(e.node), { term: e.term, leader: e.role === 'leader' ? e.node : (e.leader ?? 0) })
  },
  entry: (x, { node, index, term, command, is }) => {
    if (is === 'dropped') delete x.node(node).log[index]
    else x.node(node).log[index] = { term, command, is }
  },
  epoch: (x, e) => {
    x.node(e.node).epoch = e.epoch
  },
  settled: (x, e) => {
    x.node(e.node).settled = e.epoch
  },
  stage: (x, e) => {
    x.stage = e.stage
    if (e.stage === 'stable') x.planned = {}
  },
  planned: (x, e) => {
    for (const [key, place] of Object.entries(e.keys)) x.planned[key] = place.replicas
  },
  placed: (x, e) => {
    for (const [key, place] of Object.entries(e.keys)) x.replicas[key] = place.replicas
  },
}

/** @param {State} state @param {Happening} event @param {(asked: Asked) => Partial<Asked>} to */
function change(state, event, to) {
  const asked = state.requests.get(event.request)
  if (asked) state.requests.set(event.request, { ...asked, ...to(asked) })
}

/** Walks along the events: forwards step by step, backwards from the start. */
export class Moments {
  /** @param {Happening[]} events */
  constructor(events) {
    this.events = events
    this.state = new State(events[0])
    /** How many events have happened. */
    this.next = 0
  }

  /** @param {number} time */
  at(time) {
    if (time < this.state.at) {
      this.state = new State(this.events[0])
      this.next = 0
    }
    while (this.next < this.events.length && this.events[this.next].at <= time) {
      const event = this.events[this.next++]
      APPLY[event.kind]?.(this.state, event)
    }
    this.state.at = time
    this.state.flights = this.state.flights.filter(
      (m) => (m.lost ? m.lost + m.takes * LOST_STAYS : m.at + m.takes) > time,
    )
    return this.state
  }
}
