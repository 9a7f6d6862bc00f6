// The elements of a collection, page by page, with forms to add, edit and remove them.

import { h } from '../dom.js'
import { ErrorReply, run } from '../redis.js'
import { apply } from './changes.js'
import { EDITED_BYTES_MAX, form } from './form.js'
import { cell } from './viewer.js'

const ASKS = 8 // a scan may return nothing and not be finished: so often it is continued for one click

/** @typedef {import('../redis.js').Command} Command @typedef {import('./changes.js').Change} Change */
/** @typedef {{label: string, question?: string, fields?: import('./form.js').Field[], change: (values: Uint8Array[]) => Change}} Action */
/** @typedef {{cells: import('../dom.js').Child[], actions: Action[], details?: () => Element}} Row bytes in a cell get a viewer */
/** @typedef {{at: any, find: string, isReversed: boolean, size: number}} Position `at` is null on the first page */
/** @typedef {(command: Command) => Promise<any>} Read */

/**
 * How one kind of table is read and changed.
 * @typedef {object} Source
 * @property {string} what its elements, in the plural
 * @property {(read: Read, position: Position) => Promise<{columns: string[], rows: Row[], next: any}>} page `next` is null on the last
 * @property {string} [find] the label of its search field
 * @property {[string, string]} [orders]
 * @property {Action} [add]
 */

/**
 * @typedef {object} Context
 * @property {import('../redis.js').Db} db
 * @property {() => boolean} isPeeking whether to read one replica only, so that the read repairs nothing
 * @property {() => number} size elements of a page
 * @property {() => void} changed is called after each attempt to write
 * @property {() => Promise<Element>} [withoutCommands] what a user who may not run the reading commands sees
 */

/** Opens the form of an action. @param {HTMLElement} place @param {Action} action @param {Context} context @param {() => void} close */
export function act(place, { label, question, fields, change }, { db, changed }, close) {
  const submit = (/** @type {Uint8Array[]} */ values) => apply(db, change(values)).finally(changed)
  form(place, { question, fields, action: question ? label : 'Save', submit, close })
}

/** @param {Source} source @param {Context} context */
export function table(source, context) {
  const find = h('input', {
    type: 'search',
    autocomplete: 'off',
    autocapitalize: 'none',
    spellcheck: 'false',
  })
  const order = h(
    'select',
    { onchange: search },
    source.orders?.map((name) => h('option', null, name)),
  )
  const adding = h('div')
  const body = h('div', { class: 'elements', tabindex: '-1' })
  const said = h('span', { class: 'dim', role: 'status' })
  const pager = (/** @type {string} */ label, /** @type {() => void} */ move) =>
    h(
      'button',
      {
        type: 'button',
        hidden: true,
        onclick: () => {
          move()
          load()
        },
      },
      label,
    )
  const previous = pager('Previous', () => positions.length > 1 && positions.pop())
  const next = pager('Next', () => after !== null && positions.at(-1) !== after && positions.push(after))
  const root = h('div', { class: 'paged' })
  /** Where this page and those before it begin. @type {any[]} */
  let positions = [null]
  /** @type {any} */
  let after = null
  let wanted = { find: '', isReversed: false }
  let latest = 0

  /** @type {Read} */
  async function read(command) {
    const reply = (
      await run(context.db, context.isPeeking() ? [['MDS.CONSISTENCY', 'R', 1], command] : [command])
    ).at(-1)
    if (reply instanceof ErrorReply) throw reply
    return reply
  }

  /** @param {Event} event */
  function search(event) {
    event.preventDefault()
    wanted = { find: find.value, isReversed: order.selectedIndex === 1 }
    positions = [null]
    load()
  }

  async function load() {
    const mine = ++latest
    const page = (/** @type {any} */ at) => source.page(read, { ...wanted, at, size: context.size() })
    try {
      let found = await page(positions.at(-1))
      for (let asked = 1; asked < ASKS && !found.rows.length && found.next !== null; asked++)
        found = await page(found.next)
      if (mine !== latest) return
      after = found.next
      const hadFocus = body.contains(document.activeElement)
      body.replaceChildren(...(found.rows.length ? [drawn(found.columns, found.rows)] : []))
      if (hadFocus) body.focus({ preventScroll: true })
      previous.hidden = next.hidden = positions.length === 1 && after === null
      previous.disabled = positions.length === 1
      next.disabled = after === null
      said.textContent = found.rows.length
        ? next.hidden
          ? ''
          : `Page ${positions.length}`
        : `No ${source.what}${next.hidden ? '' : ' on this page'}.`
    } catch (error) {
      const { message } = /** @type {Error} */ (error)
      const other = message.startsWith('NOPERM') && (await context.withoutCommands?.().catch(() => null))
      if (mine !== latest) return
      body.replaceChildren(...(other ? [other] : []))
      said.textContent = `The ${source.what} cannot be ${other ? 'paged' : 'read'}: ${message.replace(/\.?$/, '.')}`
    }
  }

  /** @param {Action} action @param {HTMLElement} place @param {(isOpen: boolean) => void} [toggled] */
  function opener(action, place, toggled) {
    const isTooLong = action.fields?.some(({ value }) => value && value.length > EDITED_BYTES_MAX)
    const onclick = () => {
      toggled?.(true)
      act(place, action, context, () => {
        place.replaceChildren()
        toggled?.(false)
        button.focus()
        load()
      })
    }
    const title = isTooLong && 'This element is too long to edit here'
    const button = h(
      'button',
      { type: 'button', class: 'writes', disabled: isTooLong, title, onclick },
      action.label,
    )
    return button
  }

  /** @param {string[]} columns @param {Row[]} rows */
  function drawn(columns, rows) {
    const lines = rows.map(({ cells, actions, details }) => {
      const place = h('td', { colspan: columns.length + 1 })
      const below = h('tr', { class: 'below', hidden: true }, place)
      const toggled = (/** @type {boolean} */ isOpen) => (below.hidden = !isOpen)
      const show = () =>
        place.replaceChildren(...(toggled(Boolean(below.hidden)) || !details ? [] : [details()]))
      const line = h(
        'tr',
        null,
        cells.map((one, i) =>
          h(
            'td',
            {
              'data-label': columns[i],
              class: one instanceof Uint8Array || one instanceof Element ? 'any' : null,
            },
            one instanceof Uint8Array ? cell(one) : one,
          ),
        ),
        h(
          'td',
          { class: 'actions' },
          details && h('button', { type: 'button', onclick: show }, 'Details'),
          actions.map((action) => opener(action, place, toggled)),
        ),
      )
      return [line, below]
    })
    const heads = [...columns, h('span', { class: 'heard' }, 'Actions')].map((name) =>
      h('th', { scope: 'col' }, name),
    )
    return h('table', null, h('thead', null, h('tr', null, heads)), h('tbody', null, lines))
  }

  root.append(
    h(
      'form',
      { class: 'toolbar', onsubmit: search },
      source.find && [h('label', { class: 'grows' }, source.find, find), h('button', null, 'Find')],
      source.orders && h('label', null, 'Order', order),
      h('button', { type: 'button', onclick: load }, 'Reload'),
      source.add && opener(source.add, adding),
    ),
    adding,
    body,
    h('div', { class: 'controls' }, previous, next, said),
  )
  load()
  return {
    root,
    /** Reads the page again, unless that would close something that the user has opened. */
    refresh() {
      if (
        !root.querySelector('.edit, details[open], .below:not([hidden])') &&
        !root.matches(':hover, :focus-within')
      )
        load()
    },
  }
}
