// Forms whose fields hold any bytes.

import { h } from '../dom.js'
import { bytesOf, encode, fitsInPath } from '../value.js'
import { WriteFailure } from './changes.js'
import { editable, escaped, unescaped } from './formats.js'

/** What a text field can hold without slowing the page. */
export const EDITED_BYTES_MAX = 256 * 1024

/**
 * @typedef {object} Field
 * @property {string} label
 * @property {Uint8Array} [value]
 * @property {string} [hint] makes it one line of plain text, and stands in it while it is empty
 * @property {string[]} [choices] makes it a list to choose from
 * @property {boolean} [isName] makes it one line of any bytes, in which Enter sends the form
 * @property {(value: Uint8Array) => void} [check] throws if the form must not be sent with this value
 */

/** The field for the name of a key. @param {string} label @param {Uint8Array} [value] @returns {Field} */
export const keyName = (label, value) => ({
  label,
  value,
  isName: true,
  check(name) {
    if (!name.length) throw new Error('The key needs a name')
    if (!fitsInPath(encode(name)))
      throw new Error('A browser cannot open a key with this name: use the console')
  },
})

/** @param {Field} field @returns {{root: HTMLElement, read: () => Uint8Array}} */
function input({ label, value = new Uint8Array(), hint, choices, isName }) {
  /** A field of one line would drop line breaks. @param {Uint8Array} bytes */
  const asText = (bytes) => (isName && bytes.includes(0x0a) ? null : editable(bytes))
  const text = asText(value)
  const typed = { spellcheck: 'false', autocapitalize: 'none', autocomplete: 'off' }
  if (choices || hint !== undefined) {
    const options = choices?.map((choice) => h('option', null, choice))
    const line = options
      ? h('select', null, options)
      : h('input', { ...typed, placeholder: hint, value: text })
    return { root: h('label', null, label, line), read: () => bytesOf(line.value.trim()) }
  }
  const area = h(isName ? 'input' : 'textarea', typed)
  area.value = text ?? escaped(value)
  if ('rows' in area)
    area.rows = Math.min(16, Math.max(area.value.split('\n').length, Math.ceil(area.value.length / 80), 2))
  const escapes = h('input', { type: 'checkbox', checked: text === null })
  // Checking the box keeps the bytes. So does clearing it, which is possible only if they are text.
  escapes.addEventListener('change', () => {
    try {
      const converted = escapes.checked ? escaped(bytesOf(area.value)) : asText(unescaped(area.value))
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
 * After a conflict or an unknown outcome, only a button of its own sends the form again, so that habit does not.
 * @param {HTMLElement} place
 * @param {{question?: string, fields?: Field[], action: string, submit: (values: Uint8Array[], isForced: boolean) => Promise<unknown>, close: () => void}} what
 *   a form with a `question` confirms a deletion. `isForced`: the user has overruled a conflict.
 */
export function form(place, { question, fields = [], action, submit, close }) {
  const inputs = fields.map(input)
  const said = h('p', { class: 'said error', role: 'alert', tabindex: '-1' })
  const main = h('button', { class: question ? 'grave-act' : 'main' }, action)
  const anyway = h('button', { type: 'button', hidden: true, onclick: onsubmit })
  let isBusy = false
  let isForced = false

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault()
    if (isBusy) return
    isBusy = true
    said.textContent = ''
    try {
      const values = inputs.map((one) => one.read())
      fields.forEach(({ check }, i) => check?.(values[i]))
      await submit(values, isForced)
      // Another form may have taken its place meanwhile.
      if (root.isConnected) close()
    } catch (error) {
      said.textContent = /** @type {Error} */ (error).message.replace(/\.?$/, '.')
      if (error instanceof WriteFailure && error.kind !== 'refused') offerRepetition(error.kind)
    }
    isBusy = false
  }

  /** @param {'conflict' | 'unknown'} kind */
  function offerRepetition(kind) {
    isForced ||= kind === 'conflict'
    if (kind === 'unknown')
      said.append(' Check the data before you send it again, or it may be applied twice.')
    anyway.textContent = kind === 'conflict' ? `${action} anyway` : 'Send again'
    anyway.hidden = false
    if (root.contains(document.activeElement)) said.focus()
    main.disabled = true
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
    anyway,
  )
  place.replaceChildren(root)
  const first = /** @type {HTMLElement} */ (root.querySelector('textarea, input, select, button'))
  first.focus()
}
