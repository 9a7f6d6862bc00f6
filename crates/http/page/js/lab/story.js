// Each event as a sentence. What is drawn is also told: for who cannot see it, and for who saw it and wonders.

import { list, plain, span } from '../dom.js'

/** @typedef {import('./types.js').Happening} Happening @typedef {import('./types.js').Stored} Stored */

/** A value in a sentence, where a bare number could be taken for a node. @param {string} value */
const quoted = (value) => `“${plain(value)}”`

/** What somebody has under a key. @param {Stored | null | undefined} record */
export const name = (record) =>
  !record ? 'nothing' : record.value === null ? 'a tombstone' : quoted(record.value)

const Node = (/** @type {number} */ id) => `Node ${id}`
const nodes = (/** @type {number[]} */ ids) =>
  ids.length === 1 ? `node ${ids[0]}` : `nodes ${list(ids.map(String))}`
const who = (/** @type {number} */ id) => (id ? `node ${id}` : 'the client')

/** What a client asks for, in a sentence. @type {Record<string, (e: Happening) => string>} */
const ASKS = {
  put: (e) => `writes ${quoted(e.value)}`,
  get: () => 'reads',
  delete: () => 'deletes',
  incr: () => 'increments the key',
  add: (e) => `writes ${quoted(e.value)}, if the key does not exist,`,
  exec: (e) => `writes ${quoted(e.value)}, if the key ${quoted(e.condition)} is unchanged,`,
  lease: (e) => `asks for a lease of ${span(Number(e.condition))} as ${quoted(e.value)}`,
  fenced: (e) => `writes ${quoted(e.value)} with token ${plain(e.condition)}`,
}

/** What a client hears in the end. @param {Happening} e */
export function heard(e) {
  if (e.outcome !== 'ok') return OUTCOMES[e.outcome] ?? plain(e.outcome)
  if (e.op === 'add') return e.reply === 'OK' ? 'OK' : 'key exists'
  if (e.op === 'exec') return e.reply === 'OK' ? 'OK' : 'aborted'
  if (e.reply !== undefined && e.reply !== null) return plain(e.reply)
  return e.op === 'get' ? (e.record && e.record.value !== null ? plain(e.record.value) : 'no such key') : 'OK'
}

/** @type {Record<string, string>} */
const OUTCOMES = {
  unavailable: 'no quorum, nothing was done',
  refused: 'refused, nothing was done',
  unknown: 'unknown, it may have been applied',
  silence: 'no reply',
}

/** @type {Record<string, Record<string, string>>} */
const WORDS = {
  node: { down: 'is down', up: 'is running', paused: 'is frozen', left: 'has left' },
  believes: { alive: 'alive', suspect: 'suspect', dead: 'dead' },
}

/** What each stage of a change of the ring means. @type {Record<string, string>} */
const STAGES = {
  prepare: 'all nodes learn the next ring',
  'write-both': 'new writes go to both rings',
  stream: 'the new replicas copy the older data',
  'read-both': 'reads ask both rings',
  'read-next': 'reads use only the next ring',
  cleanup: 'writes go only to the next ring',
  stable: 'there is one ring again',
}

/** What is counted in a vote. @type {Record<string, (e: any) => string>} */
const COUNTS = {
  promise: (e) => `${Node(e.from)} promises to reject lower ballots, and reports ${name(e.record)}`,
  accepted: (e) => `${Node(e.from)} accepts the proposal`,
}

/** How far a request is with its quorum, or with those of two rings. @param {Happening} e */
function tally({ got, need, of, next }) {
  if (next) {
    const both = `${got} of ${of} in the current ring, and ${next.got} of ${next.of} in the next`
    const lacking = [got < need && 'current', next.got < next.need && 'next'].filter(Boolean)
    const [ring, other] = lacking
    if (other) return `${both}. Neither has a quorum yet`
    return `${both}. ${ring ? `The ${ring} ring has no quorum yet` : 'Both have a quorum'}`
  }
  if (got < need) return `${got} of ${of}, ${need} are needed`
  return `${got} of ${of}, ${got === need ? 'which is a quorum' : `${got - need} more than needed`}`
}

/** What happens to an entry of a Raft log. @type {Record<string, string>} */
const ENTRIES = { appended: 'appends', applied: 'applies the committed', dropped: 'drops the uncommitted' }

/** A batch with what it writes. @param {Happening} e */
const batch = (e) => `batch ${e.batch} (${e.record ? name(e.record) : 'no change of this key'})`

/** What happens to a batch. @type {Record<string, (e: Happening) => string>} */
const BATCHES = {
  proposed: (e) => `${Node(e.node)}, the sequencer, sends ${batch(e)} to the replicas.`,
  adopted: (e) => `${Node(e.node)} cannot tell whether ${batch(e)} was committed, and proposes it again.`,
  pending: (e) => `${Node(e.node)} accepts batch ${e.batch}, and keeps it on disk as pending.`,
  committed: (e) => `A majority has accepted batch ${e.batch}. ${Node(e.node)} announces the commit.`,
}

/** What happens to a command for the sequencer. @type {Record<string, (e: Happening) => string>} */
const COMMANDS = {
  sent: (e) => `${Node(e.node)} forwards the request as command ${e.command} to node ${e.sequencer}.`,
  resent: (e) =>
    `${Node(e.node)} has no answer to command ${e.command}, and resends it to node ${e.sequencer}.`,
  repeated: (e) =>
    `${Node(e.sequencer)} finds the answer to command ${e.command} in the batch, and does not run it again.`,
}

/** @type {Record<string, (e: any) => string | null>} */
const TELL = {
  request: (e) => `A client ${ASKS[e.op]?.(e) ?? e.op} through node ${e.by}.`,
  stamped: (e) =>
    `Node ${e.node} gives ${name(e.record)} the timestamp ${e.record.stamp.toFixed(1)} and sends it to the replicas.`,
  holds: (e) =>
    ({
      repair: `Read repair: node ${e.node} stores ${name(e.record)}.`,
      hint: `Hinted handoff: node ${e.node} stores ${name(e.record)}.`,
      sync: `Anti-entropy: node ${e.node} stores ${name(e.record)}.`,
      batch: `${Node(e.node)} applies the committed batch, and stores ${name(e.record)}.`,
      copy: `Node ${e.node} has copied ${name(e.record)}.`,
    })[/** @type {string} */ (e.how)] ?? `${Node(e.node)} has ${name(e.record)} on disk.`,
  older: (e) =>
    `${Node(e.node)} discards ${name(e.record)}, because its stored version has a later timestamp.`,
  refused: (e) => `${Node(e.node)} refuses ${name(e.record)}${e.why ? `: ${e.why}` : ''}.`,
  counted: (e) => {
    return `${COUNTS[e.what]?.(e) ?? (e.record === undefined ? `The acknowledgement from node ${e.from} arrives` : `${Node(e.from)} returns ${name(e.record)}`)}: ${tally(e)}.`
  },
  disagree: (e) =>
    `The answers differ. Read repair sends the newest version, ${name(e.record)}, to ${nodes(e.behind)}.`,
  vote: (e) => `Node ${e.node} starts a Paxos round as the proposer.`,
  sequencer: (e) =>
    e.is === 'serving'
      ? `${Node(e.node)} is the sequencer.`
      : `${Node(e.node)} begins a takeover: it asks the replicas to promise a higher ballot.`,
  promised: (e) =>
    `${Node(e.node)} promises to reject lower ballots${e.pending ? `, and reports batch ${e.pending} as pending` : ''}.`,
  batch: (e) => BATCHES[e.is]?.(e) ?? null,
  forward: (e) => COMMANDS[e.is]?.(e) ?? null,
  done: (e) => `The client at node ${e.by} receives: ${heard(e)}.`,
  impossible: () => 'No single copy could have given this reply: the history is not linearizable.',
  hint: (e) =>
    ({
      kept: `Node ${e.node} stores a hint for node ${e.for}.`,
      delivered: `Node ${e.node} has delivered its hint to node ${e.for}.`,
      dropped: `Node ${e.node} drops its hint for node ${e.for}.`,
    })[/** @type {string} */ (e.is)] ?? null,
  node: (e) => `${Node(e.node)} ${WORDS.node[e.is] ?? e.is}.`,
  disk: (e) =>
    `${Node(e.node)}’s disk ${e.slow ? `takes ${span(e.slow)} longer` : 'is as fast as the others'}.`,
  clock: (e) =>
    e.offset
      ? `${Node(e.node)}’s clock is ${span(Math.abs(e.offset))} ${e.offset < 0 ? 'behind' : 'ahead'}.`
      : `${Node(e.node)}’s clock is correct.`,
  link: (e) => `The link between nodes ${e.from} and ${e.to} is ${e.is === 'cut' ? 'cut' : 'restored'}.`,
  lost: (e) => (e.layer === 'data' ? `A message from ${who(e.from)} to ${who(e.to)} is lost.` : null),
  believes: (e) => `Node ${e.node} marks node ${e.of} as ${WORDS.believes[e.is] ?? e.is}.`,
  raft: (e) =>
    ({
      candidate: `Node ${e.node} requests votes in term ${e.term}.`,
      leader: `Node ${e.node} is the Raft leader in term ${e.term}.`,
    })[/** @type {string} */ (e.role)] ?? null,
  entry: (e) =>
    `${Node(e.node)} ${ENTRIES[e.is]} entry ${e.index} of term ${e.term} (${plain(e.command ?? 'empty')}).`,
  epoch: (e) => `Epoch ${e.epoch} begins. Epochs up to ${e.closed} are closed to new writes.`,
  compared: (e) => (e.equal ? null : `Nodes ${e.node} and ${e.with} differ in epoch ${e.epoch}.`),
  settled: (e) => `Node ${e.node} has verified that all replicas are equal up to epoch ${e.epoch}.`,
  collected: (e) => `Node ${e.node} garbage-collects the tombstone.`,
  stage: (e) => `Ring change, stage ${e.stage}: ${STAGES[e.stage] ?? ''}.`,
  copied: (e) => `Node ${e.node ?? e.to} has copied a partition from node ${e.from}.`,
  broken: (e) => `Invariant violated: ${e.invariant}. ${e.detail}`,
  error: (e) => `The run ended early: ${e.error}.`,
}

/** What is only told where its messages are shown. @type {Record<string, string>} */
const ONLY = { believes: 'gossip', entry: 'raft', epoch: 'epochs', compared: 'epochs', settled: 'epochs' }

/** The sentence, or null for what is not worth one. @param {Happening} event @param {string} layer */
export function sentence(event, layer) {
  if (ONLY[event.kind] && ONLY[event.kind] !== layer) return null
  return TELL[event.kind]?.(event) ?? null
}

/** What several nodes tell and is told once: a name for it. @param {Happening} e */
export const once = (e) =>
  e.kind === 'stage' ? `ring ${e.ring}` : e.kind === 'epoch' ? `epoch ${e.epoch}` : null
