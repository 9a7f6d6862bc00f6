// The search indexes of a database, from FT._LIST and FT.INFO. The node lists only those that the user may search.

import { bytes, count, h, part, plain } from '../dom.js'
import { ErrorReply, run } from '../redis.js'
import { bytesOf, encode, keyText } from '../value.js'
import { linkTo } from './keyspaces.js'

const AGAIN_MS = 3000 // while an index is being built
const COLUMNS = ['Index', 'On', 'Prefixes', 'Fields', 'Documents', 'Failures', 'Size', 'State']
const WRAPPED = ['Index', 'Prefixes', 'Fields', 'Failures']

/** @typedef {import('../redis.js').Db} Db */

/** @param {any} reply a simple or a bulk string @returns {Uint8Array} */
const word = (reply) => (reply instanceof Uint8Array ? reply : bytesOf(reply.status))

/** @param {any} reply */
const text = (reply) => keyText(encode(word(reply)))

/** The value of a name in a map of RESP 2. @param {any[]} pairs @param {string} name */
const field = (pairs, name) => pairs.find((_, i) => i % 2 === 1 && pairs[i - 1].status === name)

/** @param {any[]} pairs */
const attribute = (pairs) =>
  h(
    'div',
    { title: text(field(pairs, 'identifier')) },
    h('code', null, text(field(pairs, 'attribute'))),
    h('span', { class: 'dim small' }, ` ${text(field(pairs, 'type'))}`),
  )

/** @param {any} reply */
const prefix = (reply) => h('div', null, text(reply) ? h('code', null, text(reply)) : 'all keys')

/** @param {Db} db @param {any[]} errors */
function failures(db, errors) {
  const number = field(errors, 'indexing failures')
  if (!number) return '0'
  const key = field(errors, 'last indexing error key')
  const link = h('a', { href: linkTo(db, encode(key)) }, text(key))
  return [
    h('strong', { class: 'error' }, count(number)),
    h('div', { class: 'dim small' }, link, `: ${text(field(errors, 'last indexing error'))}`),
  ]
}

/** @param {any} info */
const isBuilding = (info) => Array.isArray(info) && field(info, 'indexing') === 1

/** @param {Db} db @param {any} name @param {any} info the reply to FT.INFO */
function row(db, name, info) {
  const cell = (/** @type {import('../dom.js').Child} */ content, /** @type {number} */ i) =>
    h('td', { 'data-label': COLUMNS[i], class: WRAPPED.includes(COLUMNS[i]) && 'any' }, content)
  const title = h('code', null, text(name))
  if (info instanceof ErrorReply)
    return h(
      'tr',
      null,
      cell(title, 0),
      h('td', { colspan: COLUMNS.length - 1, class: 'any dim' }, plain(info.message)),
    )
  const definition = field(info, 'index_definition')
  const cells = [
    title,
    h('span', { class: 'type' }, text(field(definition, 'key_type'))),
    field(definition, 'prefixes').map(prefix),
    field(info, 'attributes').map(attribute),
    count(field(info, 'num_docs')),
    failures(db, field(info, 'Index Errors')),
    bytes(Number(text(field(info, 'total_index_memory_sz_mb'))) * 2 ** 20),
    isBuilding(info) ? h('strong', null, 'building') : 'ready',
  ]
  return h('tr', null, cells.map(cell))
}

/** It is hidden if there are none, and reads their details only while it is open. @param {Db} db */
export function indexes(db) {
  const summary = h('summary', null, 'Search indexes')
  const body = part('div', { class: 'elements' })
  const root = h('details', { class: 'indexes', hidden: true, ontoggle: refresh }, summary, body.root)
  let loading = new AbortController()

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const [names] = await run(db, [['FT._LIST']], signal)
    if (!Array.isArray(names)) throw names
    root.hidden = !names.length
    summary.textContent = `Search indexes (${count(names.length)})`
    if (root.hidden || !root.open) return
    const infos = await run(
      db,
      names.map((name) => ['FT.INFO', word(name)]),
      signal,
    )
    body.say([names, infos], () =>
      h(
        'table',
        null,
        h(
          'thead',
          null,
          h(
            'tr',
            null,
            COLUMNS.map((name) => h('th', { scope: 'col' }, name)),
          ),
        ),
        h(
          'tbody',
          null,
          infos.map((info, i) => row(db, names[i], info)),
        ),
      ),
    )
    if (infos.some(isBuilding)) setTimeout(() => signal.aborted || refresh(), AGAIN_MS)
  }

  function refresh() {
    if (db === 'cluster') return
    loading.abort()
    loading = new AbortController()
    const { signal } = loading
    load(signal).catch(({ message }) => {
      if (!signal.aborted)
        body.say(message, () => h('p', { class: 'error' }, `The request failed: ${message}.`))
    })
  }

  refresh()
  return { root, refresh, close: () => loading.abort() }
}
