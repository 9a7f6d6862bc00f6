// What the replicas of one key have, as `GET /v1/replicas/KEY` tells it, in a sentence. Pure.

import { list } from './dom.js'
import { whichReplicas } from './regions.js'

/** @typedef {{id: string, name: string, state: 'value' | 'tombstone' | 'absent' | 'away', version?: string, may_be_written_later?: boolean, stamped_by?: string, epoch?: number, value_bytes?: number, page_bytes?: number, value?: string, type?: string, length?: number, expires_at_ms?: number}} Replica */
/** @typedef {{partition: number, n: number, r: number, plain_r?: string, epoch: number, hints: {on: string, for: string}[], replicas: Replica[]}} Replicas */

/** The newest version that any replica has. @param {Replica[]} replicas */
const newestOf = (replicas) =>
  replicas
    .map((r) => r.version ?? '')
    .sort()
    .at(-1) ?? ''

/** @param {Replica} replica @param {string} newest */
function kindOfReplica(replica, newest) {
  if (replica.state === 'away') return 'away'
  return !replica.version ? 'none' : replica.version === newest ? 'newest' : 'older'
}

/** Whether the replicas agree, why, and who will mend it. @param {Replicas} found */
export function judge({ replicas, hints, r, plain_r, epoch }) {
  const newest = newestOf(replicas)
  const kinds = replicas.map((replica) => kindOfReplica(replica, newest))
  const has = (/** @type {string} */ kind) =>
    replicas.filter((_, i) => kinds[i] === kind).map((replica) => replica.name)
  const behind = newest ? [...has('older'), ...has('none')] : []
  const away = has('away')
  const gone = replicas.find((replica) => replica.version === newest)?.state === 'tombstone'
  const one = behind.length === 1
  const keepersFor = (/** @type {string[]} */ names) => [
    ...new Set(hints.filter((hint) => names.includes(hint.for)).map((hint) => hint.on)),
  ]
  // A node counts its hints by their receiver, so they may be for other keys.
  const pending = away.flatMap((name) => {
    const keepers = keepersFor([name])
    return keepers.length ? `Hints for ${name} wait on ${list(keepers)} until it returns.` : []
  })
  const unknown = away.length
    ? `${list(away)} ${away.length === 1 ? 'is' : 'are'} unreachable, so ${away.length === 1 ? 'its version is' : 'their versions are'} unknown.`
    : ''
  const say = (/** @type {string} */ title, /** @type {string} */ why) => ({
    kinds,
    newest,
    gone,
    title,
    why: [why, unknown, ...pending].join(' ').trim(),
  })
  if (behind.length) {
    const keepers = keepersFor(behind)
    const kept = keepers.length ? `hinted handoff from ${list(keepers)} or ` : ''
    const repair = `Without a read, ${kept}anti-entropy for epoch ${epoch} will repair ${one ? 'it' : 'them'}.`
    return say(
      `${list(behind)} ${one ? 'is' : 'are'} behind.`,
      `A read asks ${whichReplicas(plain_r ?? r)}, returns the newest version, and updates the stale ones (read repair). ${repair}`,
    )
  }
  if (away.length === replicas.length) return say('No replica answers.', '')
  if (!newest) return say('There is no such key.', away.length ? '' : 'No replica has a record of it.')
  if (away.length) return say('All reachable replicas agree.', '')
  return gone
    ? say(
        'The key is deleted on all replicas.',
        'Its tombstone stays until anti-entropy has verified that every replica has it.',
      )
    : say('All replicas agree.', 'They have the same version, byte for byte.')
}
