// How far replicas are proved to be equal, in a sentence and epoch by epoch. Pure.

import { list, span } from './dom.js'

/** @typedef {{epoch: number, state: 'present' | 'open' | 'closed' | 'equal', part: number}} Epoch */

/** @param {import('./model.js').Model} model @returns {{epochs: Epoch[], words: string} | null} */
export function proof({ nodes }) {
  const told = nodes.map((n) => n.epochs).filter((e) => e?.epochs?.length && e.partitions.held)
  if (!told.length) return null
  const settled = Math.min(...told.map((e) => e.settled ?? 0))
  const closed = Math.max(...told.map((e) => e.closed))
  const lag = Math.max(...told.map((e) => e.lag_ms ?? 0))
  const blockers = [...new Set(told.flatMap((e) => e.blocked_by.map((/** @type {any} */ b) => b.name)))]
  const held = told.reduce((sum, e) => sum + e.partitions.held, 0)
  const epochs = told[0].epochs
    .map((/** @type {any} */ { epoch, state }) => {
      const rows = told.map((e) => e.epochs.find((/** @type {any} */ x) => x.epoch === epoch)).filter(Boolean)
      const part = rows.reduce((sum, row) => sum + row.settled, 0) / held
      return {
        epoch,
        part,
        state:
          state === 'present' || state === 'open'
            ? state
            : epoch <= settled || part >= 1
              ? 'equal'
              : 'closed',
      }
    })
    .reverse()
  return { epochs, words: words(settled, closed, lag, blockers) }
}

/** @param {number} settled @param {number} closed @param {number} lag_ms @param {string[]} blockers */
function words(settled, closed, lag_ms, blockers) {
  if (settled >= closed) return `All replicas are verified equal up to epoch ${settled}.`
  if (!blockers.length) return `Epoch ${settled + 1} is being verified.`
  return `Epoch ${settled + 1} was closed ${span(Math.max(1000, lag_ms))} ago, and its verification is waiting for ${list(blockers)}. Tombstones are kept until it is verified.`
}
