// The elements of a collection, page by page, with forms to add, edit and remove them.

import { h } from '../dom.js'
import { ErrorReply, run } from '../redis.js'
import { apply } from './changes.js'
import { EDITED_BYTES_MAX, form } from './form.js'
import { cell } from './viewer.js'

/** A page that took more requests is read again only when the user asks for it. */
const REPEATED_REQUESTS_MAX = 8

/** @typedef {import('../redis.js').Command} Command @typedef {import('./changes.js').Change} Change */
/**
 * @typedef {object} Action
 * @property {string} label
 * @property {string} [question]
 * @property {import('./form.js').Field[]} [fields]
 * @property {(values: Uint8Array[]) => Change} change
 * @property {(values: Uint8Array[]) => void} [done] is called when the change has been applied
 */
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
 * @property {() => string | undefined} version the newest that the key is known to have
 * @property {() => number} size elements of a page
 * @property {() => Promise<void>} changed reads the key again, after each attempt to write
 * @property {() => Promise<Element>} [withoutCommands] what a user who may not run the reading commands sees
 */

/** Opens the form of an action. @param {HTMLElement} place @param {Action} action @param {Context} context @param {() => void} close */
export function act(place, { label, question, fields, change, done }, { db, changed }, close) {
  /** @param {Uint8Array[]} values @param {boolean} isForced */
  async function submit(values, isForced) {
    await apply(db, change(values), isForced).catch((failure) => {
      changed()
      throw failure
    })
    done?.(values)
    // What the user does next has to start from the version that this write has made.
    await changed()
  }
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
  const outdated = h('span', { class: 'outdated', role: 'status' })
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
  let isLoading = false
  /** The version of the key before the page was read, and the requests that it took. Null if it could not be read. @type {{version?: string, requests: number} | null} */
  let shown = null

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

  /** Whether new rows would move under the pointer, or take away something that the user has opened or selected. */
  function isInUse() {
    const selection = getSelection()
    return (
      body.matches(':hover, :has(:focus, details[open], .below:not([hidden]))') ||
      (selection?.type === 'Range' && body.contains(selection.anchorNode))
    )
  }

  /** Catches up with the key, or says that the rows are behind it. */
  function refresh() {
    if (isLoading || (shown && shown.version === context.version())) return
    if (!isInUse() && (shown?.requests ?? 0) <= REPEATED_REQUESTS_MAX) load(false)
    else if (shown) outdated.textContent = 'The key has changed.'
  }

  /** @param {boolean} isAsked whether the user has asked for it */
  async function load(isAsked = true) {
    const mine = ++latest
    const version = context.version()
    const page = (/** @type {any} */ at) => source.page(read, { ...wanted, at, size: context.size() })
    const isWanted = () => mine === latest && (isAsked || !isInUse())
    isLoading = true
    try {
      let found = await page(positions.at(-1))
      let requests = 1
      // A step of a scan may find nothing, and not be the last.
      for (; !found.rows.length && found.next !== null; requests++) {
        if (!isWanted() || !root.isConnected) return
        if (isAsked) {
          body.replaceChildren()
          previous.disabled = next.disabled = true
          said.textContent = 'Searching…'
        }
        found = await page(found.next)
      }
      if (!isWanted()) return
      shown = { version, requests }
      outdated.textContent = ''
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
        : `No ${next.hidden ? '' : 'more '}${source.what}.`
    } catch (error) {
      const { message } = /** @type {Error} */ (error)
      const other = message.startsWith('NOPERM') && (await context.withoutCommands?.().catch(() => null))
      if (!isWanted()) return
      // Only a missing permission would not pass by itself.
      shown = message.startsWith('NOPERM') ? { version, requests: 1 } : null
      outdated.textContent = ''
      body.replaceChildren(...(other ? [other] : []))
      said.textContent = `The ${source.what} cannot be ${other ? 'paged' : 'read'}: ${message.replace(/\.?$/, '.')}`
    } finally {
      if (mine === latest) isLoading = false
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
      h('button', { type: 'button', onclick: () => load() }, 'Reload'),
      outdated,
      source.add && opener(source.add, adding),
    ),
    adding,
    body,
    h('div', { class: 'controls' }, previous, next, said),
  )
  load()
  body.addEventListener('pointerleave', refresh)
  return { root, refresh }
}
