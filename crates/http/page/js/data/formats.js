// Bytes and times as text for people to read and edit, and back. Pure.

import { plain } from '../dom.js'
import { bytesOf, textOf } from '../value.js'

/** @type {Record<string, string>} */
const NAMED = { n: '\n', r: '\r', t: '\t', a: '\x07', b: '\b' }

/** @param {number} number */
const hex = (number, digits = 2) => number.toString(16).padStart(digits, '0')

/** The text that bytes are, if a text field shows all of it and gives it back unchanged. @param {Uint8Array} bytes */
export function editable(bytes) {
  const text = textOf(bytes)
  const shown = text?.replace(/[\n\t]/g, '') ?? ''
  return plain(shown) === shown ? text : null
}

/** Any bytes in one line, with the escapes of redis-cli. @param {Uint8Array} bytes */
export function escaped(bytes) {
  const byNumber = (/** @type {Iterable<number>} */ some) => Array.from(some, (b) => `\\x${hex(b)}`).join('')
  const named = (/** @type {string} */ c) => ({ '\\': '\\\\', '\n': '\\n', '\r': '\\r', '\t': '\\t' })[c]
  const text = textOf(bytes)
  if (text !== null)
    return Array.from(text, (c) => named(c) ?? (plain(c) === c ? c : byNumber(bytesOf(c)))).join('')
  return Array.from(bytes, (b) => {
    const c = String.fromCharCode(b)
    return named(c) ?? (b >= 0x20 && b < 0x7f ? c : byNumber([b]))
  }).join('')
}

/** The bytes of text with escapes. @param {string} text */
export function unescaped(text) {
  const pieces = text.split(/(\\x[0-9a-fA-F]{2}|\\.?)/su).map((piece, i) => {
    if (i % 2 === 0) return bytesOf(piece)
    if (/^\\x../.test(piece)) return [parseInt(piece.slice(2), 16)]
    const c = piece.slice(1)
    if (!/^[nrtab\\"']$/.test(c))
      throw new Error(`${piece} is not an escape: use \\xHH for a byte and \\\\ for a backslash`)
    return bytesOf(NAMED[c] ?? c)
  })
  return Uint8Array.from(pieces.flatMap((piece) => [...piece]))
}

/** Offsets, bytes in hexadecimal, and their ASCII characters. @param {Uint8Array} bytes @param {number} width bytes in a line */
export function hexDump(bytes, width) {
  const lines = []
  for (let at = 0; at < bytes.length; at += width) {
    const line = [...bytes.subarray(at, at + width)]
    const letters = line.map((b) => (b >= 0x20 && b < 0x7f ? String.fromCharCode(b) : '.')).join('')
    lines.push(
      `${hex(at, 5)}  ${line
        .map((b) => hex(b))
        .join(' ')
        .padEnd(width * 3)} ${letters}`,
    )
  }
  return lines.join('\n')
}

/** Deeper levels of JSON get no further indentation, so that the text stays linear in size. */
const DEPTH_MAX = 40

/**
 * A JSON object or array with indentation; null if the text is neither. Only white space changes: numbers keep all
 * their digits, and fields their order.
 * @param {string} text
 */
export function indented(text) {
  if (!/^\s*[[{]/.test(text)) return null
  try {
    JSON.parse(text)
  } catch {
    return null
  }
  let depth = 0
  const line = () => `\n${'  '.repeat(Math.min(depth, DEPTH_MAX))}`
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') depth++
    if (token === '}' || token === ']') depth--
    if (/^[{[,]$/.test(token)) return token + line()
    if (/^[}\]]$/.test(token)) return line() + token
    return token === ':' ? ': ' : token[0] === '"' ? token : token.replace(/\s/g, '')
  })
}

/** @type {Record<string, number>} */
const UNITS = { ms: 1, s: 1e3, m: 60e3, min: 60e3, h: 3600e3, d: 86400e3 }

/** Milliseconds of a time such as `90`, `30s` or `2 h`. A number alone is seconds, as in EXPIRE. @param {string} text */
export function milliseconds(text) {
  const [, number, unit] = /^\s*(\d+(?:\.\d+)?)\s*(ms|s|min|m|h|d)?\s*$/.exec(text) ?? []
  const ms = Math.round(Number(number) * UNITS[unit ?? 's'])
  if (!Number.isSafeInteger(ms) || ms < 1)
    throw new Error('The TTL must be a time above 0, such as 30s, 15m, 2h or 7d')
  return ms
}
