// The way of every write that a form makes. It applies only if the data is still as the page showed it, unless the user
// insists. A write that fails was refused, has met a conflict, or has an unknown outcome.

import { call, ErrorReply } from '../redis.js'
import { Refusal } from '../session.js'
import { bytesOf } from '../value.js'

/** @typedef {import('../redis.js').Command} Command @typedef {import('../redis.js').Db} Db */

/**
 * @typedef {object} Change
 * @property {Command[]} commands the write without a check. Their second word is the key.
 * @property {[Command, Uint8Array]} [only] a read, and the reply that it must still give
 * @property {() => Promise<unknown>} [conditional] instead of `only`: a request that checks and writes
 * @property {boolean} [isByIndex] another client's write could make it hit a different element, so it needs its check
 * @property {string} [ifZero] what a reply of 0 or nil means, if it is a failure
 */

export class WriteFailure extends Error {
  /** @param {'refused' | 'conflict' | 'unknown'} kind a conflict is one that the user may overrule @param {string} message */
  constructor(kind, message) {
    super(message)
    this.kind = kind
  }
}

const CHANGED = 'Nothing was written: another client changed'
const UNKNOWN = 'The outcome is unknown: the write may have been applied, or may still be applied'
/** The statuses by which a node or a proxy does not say that nothing was done. */
const IN_DOUBT = [500, 502, 504]

/** What became of a write whose request has thrown. Only the node's word makes it a refusal. @param {unknown} error */
export function failureOf(error) {
  if (error instanceof WriteFailure) return error
  if (error instanceof Refusal && error.status === 412)
    return new WriteFailure('conflict', `${CHANGED} the key, or it has expired`)
  const isRefused =
    error instanceof Refusal
      ? !IN_DOUBT.includes(error.status)
      : error instanceof ErrorReply && !/^(UNKNOWN|TIMEOUT) /.test(error.message)
  return isRefused
    ? new WriteFailure('refused', `The write was refused: ${/** @type {Error} */ (error).message}`)
    : new WriteFailure('unknown', UNKNOWN)
}

/** ARGV is the expected reply, then the read and each write, as a number of words and the words. */
const SCRIPT = `local at = 2
local function run()
  local from = at + 1
  at = from + tonumber(ARGV[at])
  return redis.call(unpack(ARGV, from, at - 1))
end
local found = run()
if not found or tostring(found) ~= ARGV[1] then return 0 end
while at <= #ARGV do run() end
return 1`

/** Throws a `WriteFailure`. @param {Db} db @param {Change} change @param {boolean} isForced whether to skip the check */
export async function apply(db, change, isForced) {
  const { only, conditional } = change
  try {
    if (conditional && !isForced) await conditional()
    else if (only && !isForced) await sendChecked(db, change, only)
    else await send(db, change)
  } catch (error) {
    throw failureOf(error)
  }
}

/** @param {Db} db @param {Change} change */
async function send(db, { commands, ifZero }) {
  for (const command of commands)
    if (!(await call(db, command)) && ifZero) throw new WriteFailure('refused', ifZero)
}

/** @param {Db} db @param {Change} change @param {[Command, Uint8Array]} only */
async function sendChecked(db, change, [read, expected]) {
  const { commands, isByIndex } = change
  const changed = isByIndex
    ? new WriteFailure('refused', `${CHANGED} this element. Reload to see it as it is now`)
    : new WriteFailure('conflict', `${CHANGED} this value`)
  const words = [read, ...commands].flatMap((command) => [command.length, ...command])
  try {
    if (await call(db, ['EVAL', SCRIPT, 1, read[1], expected, ...words])) return
    throw changed
  } catch (error) {
    if (isByIndex || !(error instanceof ErrorReply && /^NOPERM .*'eval'/.test(error.message))) throw error
  }
  // For a user without scripts, the check and the write are separate steps.
  const found = await call(db, read).catch((error) => {
    throw new WriteFailure(
      'refused',
      `Nothing was written, because the value cannot be read: ${error.message}`,
    )
  })
  if (
    found === null ||
    String(found instanceof Uint8Array ? found : bytesOf(String(found))) !== String(expected)
  )
    throw changed
  await send(db, change)
}
