// Forms whose fields hold any bytes.

import { h } from '../dom.js'
import { bytesOf } from '../value.js'
import { editable, escaped, unescaped } from './formats.js'

/** What a text field can hold without slowing the page. */
export const EDITED_BYTES_MAX = 256 * 1024

/**
 * @typedef {object} Field
 * @property {string} label
 * @property {Uint8Array} [value]
 * @property {string} [hint] makes it one line of plain text, and stands in it while it is empty
 * @property {string[]} [choices] makes it a list to choose from
 */

/** @param {Field} field @returns {{root: HTMLElement, read: () => Uint8Array}} */
function input({ label, value = new Uint8Array(), hint, choices }) {
  const text = editable(value)
  const typed = { spellcheck: 'false', autocapitalize: 'none', autocomplete: 'off' }
  if (choices || hint !== undefined) {
    const options = choices?.map((choice) => h('option', null, choice))
    const line = options
      ? h('select', null, options)
      : h('input', { ...typed, placeholder: hint, value: text })
    return { root: h('label', null, label, line), read: () => bytesOf(line.value.trim()) }
  }
  const area = h('textarea', typed)
  area.value = text ?? escaped(value)
  area.rows = Math.min(16, Math.max(area.value.split('\n').length, Math.ceil(area.value.length / 80), 2))
  const escapes = h('input', { type: 'checkbox', checked: text === null })
  // Checking the box keeps the bytes. So does clearing it, which is possible only if they are text.
  escapes.addEventListener('change', () => {
    try {
      const converted = escapes.checked ? escaped(bytesOf(area.value)) : editable(unescaped(area.value))
      if (converted === null) escapes.checked = true
      else area.value = converted
    } catch {
      // Text with an invalid escape was meant literally.
    }
  })
  return {
    root: h(
      'div',
      { class: 'bytes' },
      h('label', null, label, area),
      h('label', { class: 'check' }, escapes, 'Binary, with \\xHH escapes'),
    ),
    read: () => (escapes.checked ? unescaped(area.value) : bytesOf(area.value)),
  }
}

/**
 * Shows a form in `place`. It closes when `submit` succeeds, and else shows the error and keeps what was typed.
 * @param {HTMLElement} place
 * @param {{question?: string, fields?: Field[], action: string, submit: (values: Uint8Array[]) => Promise<unknown>, close: () => void}} what
 *   a form with a `question` confirms a deletion
 */
export function form(place, { question, fields = [], action, submit, close }) {
  const inputs = fields.map(input)
  const said = h('p', { class: 'said error', role: 'alert' })
  const main = h('button', { class: question ? 'grave-act' : 'main' }, action)
  let isBusy = false
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault()
    if (isBusy) return
    isBusy = true
    said.textContent = ''
    try {
      await submit(inputs.map((one) => one.read()))
      close()
    } catch (error) {
      said.textContent = /** @type {Error} */ (error).message.replace(/\.?$/, '.')
    }
    isBusy = false
  }
  const onkeydown = (/** @type {KeyboardEvent} */ event) => event.key === 'Escape' && close()
  const root = h(
    'form',
    { class: 'edit', onsubmit, onkeydown },
    inputs.map((one) => one.root),
    h(
      'div',
      { class: 'controls' },
      question && h('span', null, question),
      main,
      h('button', { type: 'button', onclick: close }, 'Cancel'),
    ),
    said,
  )
  place.replaceChildren(root)
  const first = /** @type {HTMLElement} */ (root.querySelector('textarea, input, select, button'))
  first.focus()
}
