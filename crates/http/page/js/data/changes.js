// Changes of an element that apply only if it is still as the page showed it.

import { call, ErrorReply } from '../redis.js'
import { bytesOf } from '../value.js'

/** @typedef {import('../redis.js').Command} Command @typedef {import('../redis.js').Db} Db */

/**
 * @typedef {object} Change
 * @property {Command[]} commands their second word is the key
 * @property {[Command, Uint8Array]} [only] a read, and the reply that it must still give
 * @property {boolean} [isByIndex] another client's write could make it hit a different element
 * @property {string} [ifZero] what a reply of 0 or nil means, if it is a failure
 */

const CHANGED = 'Nothing was written: another client changed this element. Reload to see it as it is now'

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

/** @param {Db} db @param {Change} change */
export async function apply(db, { commands, only, isByIndex, ifZero }) {
  if (only) {
    const [read, expected] = only
    const words = [read, ...commands].flatMap((command) => [command.length, ...command])
    try {
      if (await call(db, ['EVAL', SCRIPT, 1, read[1], expected, ...words])) return
      throw new Error(CHANGED)
    } catch (error) {
      if (isByIndex || !(error instanceof ErrorReply && /^NOPERM .*'eval'/.test(error.message))) throw error
    }
    // For a user without scripts, the check and the write are separate steps.
    const found = await call(db, read)
    if (
      found === null ||
      String(found instanceof Uint8Array ? found : bytesOf(String(found))) !== String(expected)
    )
      throw new Error(CHANGED)
  }
  for (const command of commands) if (!(await call(db, command)) && ifZero) throw new Error(ifZero)
}
