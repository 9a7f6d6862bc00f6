// Redis commands, run by the node as the user who is logged in: `POST /v1/commands`.

import { session } from './session.js'
import { bytesOf, textOf } from './value.js'

/** @typedef {string} Db the number of a database, or `cluster` for the keys of the Cluster port */
/** @typedef {(string | number | Uint8Array)[]} Command */
/** @typedef {Uint8Array | number | bigint | null | {status: string} | ErrorReply | Reply[]} Reply */

/** An error that a command was answered with. */
export class ErrorReply extends Error {}

/** @param {Command[number]} word */
function encoded(word) {
  if (!(word instanceof Uint8Array)) return String(word)
  return textOf(word) ?? { base64: btoa(Array.from(word, (byte) => String.fromCharCode(byte)).join('')) }
}

/** @param {any} reply as JSON has it @returns {Reply} */
function decoded(reply) {
  if (typeof reply === 'string') return bytesOf(reply)
  if (Array.isArray(reply)) return reply.map(decoded)
  if (reply?.base64 !== undefined) return Uint8Array.from(atob(reply.base64), (c) => c.charCodeAt(0))
  return reply?.error === undefined ? reply : new ErrorReply(reply.error)
}

/** Keeps all digits of a 64-bit integer. @param {string} _name @param {any} value @param {{source?: string}} [context] */
const exact = (_name, value, context) =>
  typeof value === 'number' && !Number.isSafeInteger(value) ? BigInt(context?.source ?? value) : value

/**
 * Runs commands on one connection, and gives one reply for each.
 * @param {Db} db @param {Command[]} commands @param {AbortSignal} [signal]
 * @param {string} [deletes] the pattern whose keys the commands delete, percent-encoded, for the history
 * @returns {Promise<Reply[]>}
 */
export async function run(db, commands, signal, deletes) {
  const body = JSON.stringify({ commands: commands.map((words) => words.map(encoded)) })
  const query = `db=${db}${deletes ? `&deletes=${deletes}` : ''}`
  // If a connection closes before the reply, the browser may send the request again without telling the page.
  const headers = new Headers({ 'idempotency-key': crypto.getRandomValues(new Uint32Array(4)).join('-') })
  const answer = await session.ask(`/v1/commands?${query}`, { method: 'POST', headers, body, signal })
  return JSON.parse(await answer.text(), exact).replies.map(decoded)
}

/** The reply to one command. An error reply is thrown. @param {Db} db @param {Command} command @returns {Promise<any>} */
export async function call(db, command) {
  const [reply] = await run(db, [command])
  if (reply instanceof ErrorReply) throw reply
  return reply
}
