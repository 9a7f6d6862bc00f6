// A value as JSON, text or hexadecimal, whichever fits, with a choice of the others.

import { bytes as size, h } from '../dom.js'
import { textOf } from '../value.js'
import { escaped, hexDump, indented } from './formats.js'

const SHOWN_BYTES_MAX = 256 * 1024
const CELL_LETTERS_MAX = 120

/** Text without the control characters that mark binary data. @param {Uint8Array} bytes @param {boolean} isPart */
const textIn = (bytes, isPart) =>
  bytes.some((b) => b < 0x20 && (b < 9 || b > 13)) ? null : textOf(bytes, isPart)

/**
 * @param {Uint8Array} value @param {number} [total] the size of the value, if this is only its beginning
 * @param {{tree?: Element, format?: string}} [options] a view of the whole value, and the format to begin with
 */
export function viewer(value, total = value.length, { tree, format } = {}) {
  if (!total) return h('p', { class: 'state' }, 'empty')
  const bytes = value.subarray(0, SHOWN_BYTES_MAX)
  const text = textIn(bytes, total > bytes.length)
  const json = text && indented(text)
  const hex = { Hex: () => hexDump(bytes, innerWidth < 800 ? 8 : 16) }
  /** @type {Record<string, () => string>} */
  const formats =
    text === null
      ? { ...hex, Text: () => escaped(bytes) }
      : { ...(json && { JSON: () => json }), Text: () => text, ...hex }
  const shown = h('div')
  const cut = h('p', { class: 'dim small' }, `Showing the first ${size(bytes.length)} of ${size(total)}.`)
  const names = [...(tree ? ['Tree'] : []), ...Object.keys(formats)]
  const buttons = names.map((name) => h('button', { type: 'button', onclick: () => show(name) }, name))
  /** @param {string} name */
  function show(name) {
    cut.hidden = name === 'Tree'
    if (tree && name === 'Tree') shown.replaceChildren(tree)
    else shown.replaceChildren(h('pre', { tabindex: '0', class: name === 'Hex' && 'hex' }, formats[name]()))
    for (const button of buttons) button.setAttribute('aria-pressed', String(button.textContent === name))
  }
  show(names.find((name) => name === format) ?? names[0])
  return h(
    'div',
    { class: 'viewer' },
    h('div', { class: 'formats', role: 'group', 'aria-label': 'Format' }, buttons),
    shown,
    total > bytes.length && cut,
  )
}

/** A value in a table: short text as it is, and anything else as one line that opens the viewer. @param {Uint8Array} value */
export function cell(value) {
  const start = value.subarray(0, CELL_LETTERS_MAX)
  const text = textIn(start, value.length > start.length)
  if (text !== null && value.length === start.length && !text.includes('\n') && !indented(text))
    return h('code', null, text)
  const line = text?.replace(/\s+/g, ' ') ?? escaped(start)
  const details = h('details', null, h('summary', null, h('code', null, line)))
  details.addEventListener('toggle', () => details.append(viewer(value)), { once: true })
  return details
}
