// Keys and values are bytes. Here they become text that can be read, and nothing else: no markup, no hidden characters.

import { count, h, plain } from './dom.js'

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

/**
 * A key for the path of a request. Nodes take slashes as they are, but browsers would go up a folder at `/../`.
 * @param {string} encoded
 */
export const pathOf = (encoded) =>
  Array.from(decode(encoded), (b) => {
    const c = String.fromCharCode(b)
    return /[\w.~-]/.test(c) ? c : `%${b.toString(16).padStart(2, '0').toUpperCase()}`
  }).join('')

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

/** What a value is, in a word. @param {string} [type] of a collection */
export const kindOf = (type = '') =>
  ({ hash: 'hash', list: 'list', set: 'set', zset: 'sorted set', stream: 'stream' })[type] ?? ''

/** A plain value to look at. @param {Uint8Array} bytes @param {boolean} isPart whether more follows */
export function readable(bytes, isPart) {
  if (!bytes.length) return h('p', { class: 'state' }, 'empty')
  return h('pre', { tabindex: '0' }, textOf(bytes, isPart) ?? raw(bytes))
}

const cell = (/** @type {any} */ text) => h('td', null, h('code', null, plain(text)))
const table = (/** @type {string[]} */ heads, /** @type {any[][]} */ rows) =>
  h(
    'div',
    { class: 'collection', tabindex: '0' },
    h(
      'table',
      null,
      h(
        'thead',
        null,
        h(
          'tr',
          null,
          heads.map((head) => h('th', { scope: 'col' }, head)),
        ),
      ),
      h(
        'tbody',
        null,
        rows.map((row) => h('tr', null, row.map(cell))),
      ),
    ),
  )

/** A collection to look at. @param {string} type @param {any} value as nodes show it in JSON */
export function elements(type, value) {
  // Of a large one only the length is told. What is in a hash is text, and no number.
  if (typeof value.length === 'number' && !Array.isArray(value))
    return h('p', { class: 'state' }, `${count(value.length)} elements: too many to show here`)
  if (type === 'hash') return table(['Field', 'Value'], Object.entries(value))
  const rows = (/** @type {(one: any) => any[]} */ cells) => value.map(cells)
  if (type === 'zset')
    return table(
      ['Member', 'Score'],
      rows(({ member, score }) => [member, score]),
    )
  if (type === 'list')
    return table(
      ['', 'Element'],
      value.map((/** @type {any} */ one, /** @type {number} */ i) => [i, one]),
    )
  if (type === 'set')
    return table(
      ['Element'],
      rows((one) => [one]),
    )
  const pairs = (/** @type {any} */ fields) => Object.entries(fields).map((pair) => pair.join(' = '))
  return table(
    ['Entry', 'Fields'],
    rows(({ id, fields }) => [id, pairs(fields).join(', ')]),
  )
}

/** A version is a time in microseconds, a counter of 12 bits, and who stamped it. @param {string} version */
export const writtenAt = (version) => Number(BigInt(`0x${version.split('-')[0]}`) >> 12n) / 1000
