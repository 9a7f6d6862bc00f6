// The keys of one keyspace, as a tree or a list, with type, size and TTL.

import { form } from './data/form.js'
import { chooser, linkTo, nameOf, usual } from './data/keyspaces.js'
import { level, sorted } from './data/tree.js'
import { bytes, clock, count, h, plural, span } from './dom.js'
import { kept, session } from './session.js'
import { decode, encode, keyText, kindOf, pathOf, textOf, TYPES } from './value.js'

const LOADED = 2000 // keys that one click loads
const ASKS = 8 // a page may be empty and not be the last: so many are requested for one click
const ROWS = 100 // rows that are added to a folder at a time

/** @typedef {import('./data/tree.js').Listed} Listed @typedef {import('./data/tree.js').Folder} Folder */
/** @typedef {import('./redis.js').Db} Db */

/** `#/keys` and `#/keys/SEARCH`, which name no keyspace. @param {string[]} parts @param {string} search */
export const keys = async (parts, search) => keysScreen(await usual(), search)

/** The folders that are open, kept while a key is looked at. @type {Set<string>} */
const toggled = new Set()

/** @param {Db} db @param {string} address a prefix or a pattern, percent-encoded */
export function keysScreen(db, address) {
  const search = pathOf(address)
  const text = textOf(decode(search)) ?? keyText(search)
  const isPattern = /[*?[]/.test(text)
  const field = h('input', {
    type: 'search',
    value: text,
    placeholder: 'user: or *:cart',
    autocomplete: 'off',
    autocapitalize: 'none',
    spellcheck: 'false',
  })
  const go = (/** @type {Db} */ to) => {
    const hash = `#/db/${to}${field.value ? `/keys/${encodeURIComponent(field.value)}` : ''}`
    if (location.hash === hash) restart()
    else location.hash = hash
  }
  const type = h(
    'select',
    { onchange: restart },
    h('option', { value: '' }, 'All types'),
    TYPES.map((one) => h('option', { value: one }, kindOf(one))),
  )
  const view = h(
    'select',
    {
      onchange: () => {
        kept('localStorage', 'keys', view.value)
        draw()
      },
    },
    h('option', { value: 'tree' }, 'Tree'),
    h('option', { value: 'list', selected: kept('localStorage', 'keys') === 'list' }, 'List'),
  )
  const head = h('tr')
  const rows = h('tbody')
  const table = h('table', { class: 'keylist', hidden: true }, h('thead', null, head), rows)
  const said = h('p', { class: 'dim', role: 'status' })
  const more = h('button', { type: 'button', hidden: true, onclick: load })
  const naming = h('div', { class: 'naming' })
  /** How many rows each folder shows, if more than at first. @type {Map<string, number>} */
  const shown = new Map()
  /** @type {import('./data/tree.js').Order} */
  let order = 'name'
  /** @type {Listed[]} */
  let found = []
  /** @type {string | null} */
  let cursor = ''
  let loading = new AbortController()

  function restart() {
    loading.abort()
    loading = new AbortController()
    found = []
    cursor = ''
    load()
  }

  async function load() {
    const { signal } = loading
    more.hidden = true
    said.textContent = 'Loading keys…'
    const until = found.length + LOADED
    try {
      for (let asked = 0; asked < ASKS && found.length < until && cursor !== null; asked++) {
        const query = new URLSearchParams({
          db,
          limit: '1000',
          ...(cursor && { cursor }),
          ...(type.value && { type: type.value }),
        })
        const filter = search && `&${isPattern ? 'match' : 'prefix'}=${search}`
        const page = await (await session.ask(`/v1/list?${query}${filter}`, { signal })).json()
        found.push(...page.records)
        cursor = page.next
      }
      more.textContent = found.length < until ? 'Continue searching' : 'Load more keys'
      said.textContent = summary()
    } catch (error) {
      if (signal.aborted) return
      more.textContent = 'Try again'
      said.textContent = `The request failed: ${/** @type {Error} */ (error).message}.`
    }
    more.hidden = cursor === null
    draw()
  }

  function summary() {
    const all = `${plural(found.length, 'key')}, ${bytes(found.reduce((sum, one) => sum + one.value_bytes, 0))}`
    if (cursor !== null) return `${all} so far. The order and the totals cover only these keys.`
    if (found.length) return `${all} in total.`
    return `${nameOf(db)} has no ${search || type.value ? 'matching ' : ''}keys.`
  }

  /** @param {string} [focused] the button that keeps the focus */
  function draw(focused) {
    table.hidden = !found.length
    head.replaceChildren(
      sorter('Key', 'name'),
      h('th', { scope: 'col' }, 'Type'),
      h('th', { scope: 'col', class: 'figure length' }, 'Length'),
      sorter('Size', 'size'),
      sorter('TTL', 'ttl'),
    )
    rows.replaceChildren(...below(found, '', 0))
    for (const one of table.querySelectorAll('button'))
      if (one.name === focused) one.focus({ preventScroll: true })
  }

  /** A button that changes what the table shows. @param {string} name @param {() => void} change @param {import('./dom.js').Child} label */
  const button = (name, change, label, props = {}) =>
    h(
      'button',
      {
        type: 'button',
        name,
        class: 'bare',
        ...props,
        onclick: () => {
          change()
          draw(name)
        },
      },
      label,
    )

  /** @param {string} label @param {typeof order} by */
  const sorter = (label, by) =>
    h(
      'th',
      {
        scope: 'col',
        class: by === 'name' ? null : 'figure',
        'aria-sort': order === by && (by === 'size' ? 'descending' : 'ascending'),
      },
      button(by, () => (order = by), label),
    )

  /** @param {Listed[]} keys @param {string} prefix @param {number} depth @returns {HTMLElement[]} */
  function below(keys, prefix, depth) {
    const items = sorted(view.value === 'tree' ? level(keys, prefix) : keys, order)
    const limit = shown.get(prefix) ?? ROWS
    const made = items.slice(0, limit).flatMap((item) => {
      if (!('keys' in item))
        return [
          row(
            depth,
            h('a', { href: linkTo(db, item.key) }, h('code', null, keyText(item.key) || '""')),
            item,
          ),
        ]
      // A folder that stands alone is open at first.
      const id = `${db} ${search} ${item.key}`
      const isOpen = toggled.has(id) !== (items.length === 1)
      const toggle = () => toggled.delete(id) || toggled.add(id)
      const name = button(id, toggle, h('code', null, keyText(item.key)), { 'aria-expanded': String(isOpen) })
      return [row(depth, name, item), ...(isOpen ? below(item.keys, item.key, depth + 1) : [])]
    })
    if (items.length <= limit) return made
    const label = `Show more (${count(items.length - limit)} left)`
    return [
      ...made,
      row(
        depth,
        button(`more ${prefix}`, () => shown.set(prefix, limit + ROWS), label),
      ),
    ]
  }

  function name() {
    const close = () => naming.replaceChildren()
    const open = async (/** @type {Uint8Array[]} */ [key]) => {
      if (!key.length) throw new Error('The key needs a name')
      location.hash = linkTo(db, encode(key))
    }
    form(naming, { fields: [{ label: 'Name of the new key' }], action: 'Continue', submit: open, close })
  }

  load()
  return {
    root: h(
      'div',
      { class: 'keys' },
      h('h1', null, 'Keys'),
      h(
        'form',
        {
          class: 'toolbar',
          onsubmit: (/** @type {Event} */ event) => {
            event.preventDefault()
            go(db)
          },
        },
        chooser(db, go).root,
        h('label', { class: 'grows' }, 'Key, prefix or pattern', field),
        h('button', { class: 'main' }, 'Find'),
        h('label', null, 'Type', type),
        h('label', null, 'View', view),
        h('button', { type: 'button', class: 'writes', onclick: name }, 'New key'),
      ),
      naming,
      search &&
        !text.includes('*') &&
        h(
          'p',
          null,
          'Open the exact key: ',
          h('a', { href: linkTo(db, search) }, h('code', null, keyText(search))),
        ),
      h('div', { class: 'controls' }, said, more),
      table,
    ),
    close: () => loading.abort(),
  }
}

/** @param {number} depth @param {Element} name @param {Listed | Folder} [item] */
function row(depth, name, item) {
  const first = h('th', { scope: 'row', colspan: item ? null : 5 }, name)
  first.style.setProperty('--depth', String(Math.min(depth, 8)))
  if (!item) return h('tr', null, first)
  const at = item.expires_at_ms
  return h(
    'tr',
    null,
    first,
    'keys' in item
      ? h('td', { class: 'dim' }, plural(item.keys.length, 'key'))
      : h('td', null, h('span', { class: 'type' }, kindOf(item.type))),
    h('td', { class: 'figure length' }, 'length' in item && count(item.length ?? 0)),
    h('td', { class: 'figure' }, bytes(item.value_bytes)),
    h(
      'td',
      { class: 'figure', title: at && `Expires ${clock(at)}` },
      at && span(Math.max(0, at - Date.now())),
    ),
  )
}
