// Changes of a key as a whole: its string or JSON value, TTL and name, its creation and deletion.

import { EDITED_BYTES_MAX, keyName } from './data/form.js'
import { indented, milliseconds } from './data/formats.js'
import { linkTo } from './data/keyspaces.js'
import { act } from './data/table.js'
import { h } from './dom.js'
import { session } from './session.js'
import { bytesOf, decode, encode, JSON_TYPE, kindOf, textOf } from './value.js'

/** @typedef {{version: string, exists: boolean, type?: string, expires: boolean}} Seen */
/** @typedef {import('./data/table.js').Context} Context */
/** @typedef {import('./data/changes.js').Change} Change */

/**
 * @param {string} key percent-encoded @param {Context} context
 * @param {Record<string, (key: Uint8Array) => import('./data/table.js').Source>} collections by type
 */
export function editor(key, context, collections) {
  const { db } = context
  const [path, name] = [`/v1/kv/${key}?db=${db}`, decode(key)]
  /** @type {Seen | null} */
  let seen = null
  let allowed = true
  const said = h('p', { class: 'said', role: 'status' })
  const body = h('div')
  const root = h('section', { class: 'editor', 'aria-label': 'Edit the key' }, body, said)

  /** @param {string} text @param {() => void} action */
  const button = (text, action) =>
    h(
      'button',
      {
        type: 'button',
        disabled: !allowed,
        onclick: () => {
          said.textContent = ''
          action()
        },
      },
      text,
    )

  function rest() {
    if (!seen) return
    const buttons = seen.exists
      ? [
          (!seen.type || seen.type === JSON_TYPE) && button('Edit', edit),
          button('Set TTL', expire),
          button('Rename', rename),
          button('Delete', remove),
        ]
      : [
          button('Write a value', () => write(new Uint8Array(), '', null)),
          Object.entries(collections).map(([type, source]) => {
            const { add } = source(name)
            return add && button(`Create a ${kindOf(type)}`, () => act(body, add, context, close))
          }),
          button('Create a JSON document', createDocument),
        ]
    const note = !allowed && h('span', { class: 'dim' }, 'You have read-only access to this key.')
    body.replaceChildren(h('div', { class: 'controls' }, buttons, note))
  }

  function close() {
    rest()
    body.querySelector('button')?.focus()
  }

  async function edit() {
    try {
      const answer = await session.ask(path)
      const isDocument = answer.headers.get('x-mds-type') === JSON_TYPE
      const isLong = Number(answer.headers.get('content-length')) > EDITED_BYTES_MAX
      if (isLong) await answer.body?.cancel()
      const value = new Uint8Array(isLong ? [] : await answer.arrayBuffer())
      if (isLong || value.length > EDITED_BYTES_MAX)
        said.textContent = `This value is too long to edit here. Use ${isDocument ? 'JSON.SET with a path in the console' : '`mydatastore put` or curl'}.`
      else if (isDocument) editDocument(value)
      else write(value, answer.headers.get('x-mds-version') ?? '', answer.headers.get('x-mds-expires-at-ms'))
    } catch (error) {
      said.textContent = `The request failed: ${/** @type {Error} */ (error).message}.`
    }
  }

  /**
   * A request that writes only if the key has `version`.
   * @param {string} version empty: it does not exist @param {RequestInit} request
   */
  function ifVersion(version, request, query = '') {
    const headers = new Headers(version ? { 'if-match': `"${version}"` } : { 'if-none-match': '*' })
    return () => session.ask(path + query, { ...request, headers })
  }

  /** All three are from one read, so the expiry is sent only with its version. @param {Uint8Array} value @param {string} version @param {string | null} expires */
  function write(value, version, expires) {
    const query = expires ? `&expires_at_ms=${expires}` : ''
    /** @param {Uint8Array[]} values @returns {Change} */
    const change = ([text]) => ({
      commands: [['SET', name, text, 'KEEPTTL']],
      conditional: ifVersion(version, { method: 'PUT', body: new Uint8Array(text) }, query),
    })
    const done = () => (said.textContent = 'Saved.')
    act(body, { label: 'Edit', fields: [{ label: 'New value', value }], change, done }, context, close)
  }

  function createDocument() {
    const change = (/** @type {Uint8Array[]} */ [text]) => ({
      commands: [['JSON.SET', name, '$', text, 'NX']],
      ifZero: 'A key with this name exists already',
    })
    act(body, { label: 'Create', fields: [{ label: 'Document' }], change }, context, close)
  }

  /** @param {Uint8Array} stored */
  function editDocument(stored) {
    const readable = indented(textOf(stored) ?? '')
    const value = readable && readable.length <= EDITED_BYTES_MAX ? bytesOf(readable) : stored
    /** @param {Uint8Array[]} values @returns {Change} */
    const change = ([text]) => ({
      commands: [['JSON.SET', name, '$', text]],
      only: [['JSON.GET', name], stored],
    })
    act(body, { label: 'Edit', fields: [{ label: 'Document', value }], change }, context, close)
  }

  function remove() {
    const conditional = ifVersion(seen?.version ?? '', { method: 'DELETE' })
    const change = () => ({ commands: [['DEL', name]], conditional })
    const done = () => (said.textContent = 'Deleted.')
    const question = 'Delete this key from all replicas?'
    act(body, { label: 'Delete the key', question, change, done }, context, close)
  }

  function expire() {
    const change = (/** @type {Uint8Array[]} */ [ttl]) =>
      ttl.length
        ? { commands: [['PEXPIRE', name, milliseconds(textOf(ttl) ?? '')]], ifZero: 'The key does not exist' }
        : { commands: [['PERSIST', name]] }
    const label = seen?.expires ? 'New TTL (leave it empty to remove the TTL)' : 'TTL'
    act(body, { label: 'Set TTL', fields: [{ label, hint: '30s, 15m, 2h or 7d' }], change }, context, close)
  }

  function rename() {
    const change = (/** @type {Uint8Array[]} */ [to]) => ({
      commands: [['RENAMENX', name, to]],
      ifZero: 'A key with this name exists already',
    })
    const done = (/** @type {Uint8Array[]} */ [to]) => location.replace(linkTo(db, encode(to)))
    act(body, { label: 'Rename', fields: [keyName('New name', name)], change, done }, context, close)
  }

  return {
    root,
    /** @param {Seen} next */
    update(next) {
      const hasOtherButtons = next.exists !== seen?.exists || next.type !== seen?.type
      seen = next
      if (hasOtherButtons && !body.querySelector('form')) rest()
    },
    /** @param {boolean} mayWrite */
    allow(mayWrite) {
      if (mayWrite === allowed) return
      allowed = mayWrite
      if (!body.querySelector('form')) rest()
    },
  }
}
