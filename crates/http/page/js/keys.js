// The keys of one keyspace, as a tree or a list, with type, size and TTL.

import { form, keyName } from './data/form.js'
import { indexes } from './data/indexes.js'
import { chooser, linkTo, nameOf, usual } from './data/keyspaces.js'
import { Level } from './data/level.js'
import { purge } from './data/purge.js'
import { sorted } from './data/tree.js'
import { bytes, clock, count, h, plural, span } from './dom.js'
import { kept } from './session.js'
import { decode, encode, keyText, kindOf, pathOf, textOf, TYPES } from './value.js'

const OPENED_MAX = 4 // levels that open by themselves, each of which the node has to count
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
        restart()
      },
    },
    h('option', { value: 'tree' }, 'Tree'),
    h('option', { value: 'list', selected: kept('localStorage', 'keys') === 'list' }, 'List'),
  )
  const head = h('tr')
  const rows = h('tbody')
  const table = h('table', { class: 'keylist', hidden: true }, h('thead', null, head), rows)
  const said = h('p', { class: 'dim', role: 'status' })
  const more = h('button', {
    type: 'button',
    hidden: true,
    onclick: () => {
      levelOf('').load()
      draw()
    },
  })
  const remove = h('button', { type: 'button', class: 'writes', onclick: preview }, 'Delete these keys…')
  const result = h('strong', { role: 'alert' })
  const naming = h('div', { class: 'naming' })
  const indexList = indexes(db)
  /** How many rows each folder shows, if more than at first. @type {Map<string, number>} */
  const shown = new Map()
  /** @type {import('./data/tree.js').Order} */
  let order = 'name'
  /** By the prefixes of their folders. The top level has none. @type {Map<string, Level>} */
  const levels = new Map()
  let loading = new AbortController()

  function restart() {
    loading.abort()
    loading = new AbortController()
    levels.clear()
    indexList.refresh()
    result.textContent = ''
    draw()
  }

  /** The search within a folder, as a query. @param {string} folder @returns {string} */
  function queryOf(folder) {
    const fields = {
      db,
      type: type.value,
      match: isPattern && search,
      prefix: folder || (!isPattern && search),
    }
    return Object.entries(fields)
      .flatMap(([name, value]) => (value ? `${name}=${value}` : []))
      .join('&')
  }

  /** Starts to load a level when it is first shown. @param {string} folder @returns {Level} */
  function levelOf(folder) {
    let level = levels.get(folder)
    if (!level) {
      level = new Level(view.value === 'tree', queryOf(folder), loading.signal, draw)
      levels.set(folder, level)
      level.load()
    }
    return level
  }

  /** @param {Level} level @returns {string} */
  function summary({ shown: { total, isExact, cursor }, counting, isLoading, error }) {
    if (error) return `The request failed: ${error}.`
    const all = `${plural(total.keys, 'key')}, ${bytes(total.value_bytes)}`
    if (isExact)
      return total.keys
        ? `${all} in total.`
        : `${nameOf(db)} has no ${search || type.value ? 'matching ' : ''}keys.`
    if (cursor === null) return `All folders are shown. Counted ${plural(counting.total.keys, 'key')} so far.`
    return isLoading ? 'Loading keys…' : `${all} so far. The order and the totals cover only these keys.`
  }

  /** @param {Level} level @returns {string} the label of the button that continues it, if it has paused */
  const resumption = ({ shown, isLoading, error }) =>
    isLoading || shown.isExact ? '' : error ? 'Try again' : 'Continue'

  /** @param {string | null} [focused] the button or link that keeps the focus */
  function draw(focused = table.querySelector(':focus')?.getAttribute('name')) {
    const top = levelOf('')
    root.classList.toggle('read-only', top.isReadOnly)
    said.textContent = summary(top)
    more.textContent = resumption(top)
    more.hidden = !more.textContent
    table.hidden = !top.shown.total.keys
    remove.hidden = table.hidden || !search
    head.replaceChildren(
      sorter('Key', 'name'),
      h('th', { scope: 'col' }, 'Type'),
      h('th', { scope: 'col', class: 'figure length' }, 'Length'),
      sorter('Size', 'size'),
      sorter('TTL', 'ttl'),
    )
    rows.replaceChildren(...below('', 0))
    for (const one of table.querySelectorAll('[name]'))
      if (one instanceof HTMLElement && one.getAttribute('name') === focused)
        one.focus({ preventScroll: true })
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

  /** @param {string} prefix @param {number} depth @returns {HTMLElement[]} */
  function below(prefix, depth) {
    const level = levelOf(prefix)
    const { isExact, unlisted } = level.shown
    const items = sorted(level.shown.items(), order)
    const limit = shown.get(prefix) ?? ROWS
    const made = items.slice(0, limit).flatMap((item) => {
      if (!('keys' in item))
        return [
          row(
            depth,
            h(
              'a',
              { href: linkTo(db, item.key), name: `key ${item.key}` },
              h('code', null, keyText(item.key) || '""'),
            ),
            item,
          ),
        ]
      // A folder that stands alone is open at first.
      const id = `${db} ${search} ${item.key}`
      const isOpen =
        toggled.has(id) !== (items.length === 1 && level.shown.cursor === null && depth < OPENED_MAX)
      const toggle = () => toggled.delete(id) || toggled.add(id)
      const name = button(id, toggle, h('code', null, keyText(item.key)), { 'aria-expanded': String(isOpen) })
      return [row(depth, name, item, isExact), ...(isOpen ? below(item.key, depth + 1) : [])]
    })
    const note = (/** @type {import('./dom.js').Child[]} */ ...text) =>
      made.push(row(depth, h('span', { class: 'dim' }, text)))
    if (items.length > limit)
      note(
        button(
          `more ${prefix}`,
          () => shown.set(prefix, limit + ROWS),
          `Show more (${count(items.length - limit)} left)`,
        ),
      )
    if (unlisted)
      note(
        `${plural(unlisted, 'more key')} counted, but not listed or sorted: narrow the search, or use the list view.`,
      )
    if (prefix && !isExact)
      note(
        summary(level),
        ' ',
        resumption(level) && button(`load ${prefix}`, () => level.load(), resumption(level)),
      )
    return made
  }

  function preview() {
    const which = `${type.value ? `${kindOf(type.value)} ` : ''}keys that ${isPattern ? 'match' : 'begin with'} `
    const title = [`${nameOf(db)}: delete all ${which}`, h('code', null, keyText(search))]
    const done = (/** @type {string} */ text) => {
      restart()
      result.textContent = text
    }
    const pattern = isPattern ? search : `${search}*`
    purge(naming, { db, query: queryOf(''), pattern, title, signal: loading.signal, done })
  }

  function name() {
    const close = () => naming.replaceChildren()
    const open = async (/** @type {Uint8Array[]} */ [key]) => {
      location.hash = linkTo(db, encode(key))
    }
    form(naming, { fields: [keyName('Name of the new key')], action: 'Continue', submit: open, close })
  }

  const root = h(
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
    indexList.root,
    search &&
      !text.includes('*') &&
      h(
        'p',
        null,
        'Open the exact key: ',
        h('a', { href: linkTo(db, search) }, h('code', null, keyText(search))),
      ),
    h('div', { class: 'controls' }, said, more, remove, result),
    table,
  )
  draw()
  return {
    root,
    close() {
      loading.abort()
      indexList.close()
    },
  }
}

/** @param {number} depth @param {Element} name @param {Listed | Folder} [item] */
function row(depth, name, item, isExact = true) {
  const first = h('th', { scope: 'row', colspan: item ? null : 5 }, name)
  first.style.setProperty('--depth', String(Math.min(depth, 8)))
  if (!item) return h('tr', null, first)
  const at = item.expires_at_ms
  return h(
    'tr',
    null,
    first,
    'keys' in item
      ? h('td', { class: 'dim' }, !isExact && '≥ ', plural(item.keys, 'key'))
      : h('td', null, h('span', { class: 'type' }, kindOf(item.type))),
    h('td', { class: 'figure length' }, 'length' in item && count(item.length ?? 0)),
    h('td', { class: 'figure' }, !isExact && '≥ ', bytes(item.value_bytes)),
    h(
      'td',
      { class: 'figure', title: at && clock(at) ? `Expires ${clock(at)}` : null },
      at && span(Math.max(0, at - Date.now())),
      'keys' in item &&
        item.expiring > 0 &&
        h(
          'span',
          { class: 'dim', title: 'Keys with a TTL' },
          isExact && item.expiring === item.keys ? 'all' : 'some',
        ),
    ),
  )
}
