// Keys and values are bytes. Here they become text that can be read, and nothing else: no markup, no hidden characters.

import { plain } from './dom.js'

/** @param {string} encoded percent-encoded, as the node gives keys and values */
export function decode(encoded) {
  const text = new TextEncoder().encode(encoded)
  const bytes = []
  for (let i = 0; i < text.length; i++) {
    const byte = text[i] === 0x25 ? parseInt(encodedByte(text, i), 16) : NaN
    if (Number.isNaN(byte)) bytes.push(text[i])
    else {
      bytes.push(byte)
      i += 2
    }
  }
  return Uint8Array.from(bytes)
}

const encodedByte = (/** @type {Uint8Array} */ text, /** @type {number} */ at) => {
  const digits = String.fromCharCode(...text.subarray(at + 1, at + 3))
  return /^[0-9a-f]{2}$/i.test(digits) ? digits : ''
}

/** @param {string} text */
export const bytesOf = (text) => new TextEncoder().encode(text)

/** @param {string} encoded a key, percent-encoded in any way */
export const pathOf = (encoded) => encode(decode(encoded))

/**
 * A key for the path of a request. Nodes take slashes as they are, but browsers would go up a folder at `/../`.
 * @param {Uint8Array} bytes
 */
export const encode = (bytes) =>
  Array.from(bytes, (b) => {
    const c = String.fromCharCode(b)
    return /[\w.~-]/.test(c) ? c : `%${b.toString(16).padStart(2, '0').toUpperCase()}`
  }).join('')

/** Whether a key can be the end of a path. Browsers take `.` and `..` for folders. @param {string} encoded */
export const fitsInPath = (encoded) => !/^\.{0,2}$/.test(encoded)

/** The text that these bytes are, or null. A part may end within a character. @param {Uint8Array} bytes */
export function textOf(bytes, isPart = false) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isPart })
  } catch {
    return null
  }
}

/** Bytes that are no text: letters as they are, the others by their number. @param {Uint8Array} bytes */
const raw = (bytes) =>
  Array.from(bytes, (b) =>
    b >= 0x20 && b < 0x7f ? String.fromCharCode(b) : `\\x${b.toString(16).padStart(2, '0')}`,
  ).join('')

/** A key as people read it, in one line. @param {string} encoded */
export function keyText(encoded) {
  const bytes = decode(encoded)
  const text = textOf(bytes)
  return text === null ? raw(bytes) : plain(text)
}

/** What TYPE calls a JSON document. */
export const JSON_TYPE = 'ReJSON-RL'

/** As Redis' TYPE names them. */
export const TYPES = ['string', 'hash', 'list', 'set', 'zset', 'stream', JSON_TYPE]

/** What a value is, in words. @param {string} [type] */
export const kindOf = (type = 'string') => ({ zset: 'sorted set', [JSON_TYPE]: 'JSON' })[type] ?? type

/** A version is a time in microseconds, a counter of 12 bits, and who stamped it. @param {string} version */
export const writtenAt = (version) => Number(BigInt(`0x${version.split('-')[0]}`) >> 12n) / 1000
