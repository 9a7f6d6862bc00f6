// The console's text: lines as commands, and replies as lines, both as redis-cli has them. Pure.

import { bytesOf } from '../value.js'
import { escaped, unescaped } from './formats.js'

/** The words of a line. Double quotes take escapes, single quotes only `\'`. @param {string} line */
export function split(line) {
  const word = /\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s"']\S*))(?=\s|$)/suy
  const words = []
  const text = line.trim()
  while (word.lastIndex < text.length) {
    const found = word.exec(text)
    if (!found) throw new Error('A quote is not closed, or is not followed by a space')
    const [, double, single, bare] = found
    words.push(double === undefined ? bytesOf(bare ?? single.replaceAll("\\'", "'")) : unescaped(double))
  }
  return words
}

/** @param {import('../redis.js').Reply} reply @returns {string[]} */
export function linesOf(reply) {
  if (reply === null) return ['(nil)']
  if (reply instanceof Error) return [`(error) ${reply.message}`]
  if (reply instanceof Uint8Array) return [`"${escaped(reply).replaceAll('"', '\\"')}"`]
  if (typeof reply !== 'object') return [`(integer) ${reply}`]
  if (!Array.isArray(reply)) return [reply.status]
  if (!reply.length) return ['(empty array)']
  const width = String(reply.length).length + 2
  return reply.flatMap((item, i) =>
    linesOf(item).map((line, at) => (at ? '' : `${i + 1}) `).padStart(width) + line),
  )
}
