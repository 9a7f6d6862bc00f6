// Changes of a key as a whole: its string or JSON value, TTL and name, its creation and deletion. A value is written or
// deleted only if it still is as it was seen.

import { EDITED_BYTES_MAX, form } from './data/form.js'
import { indented, milliseconds } from './data/formats.js'
import { linkTo } from './data/keyspaces.js'
import { act } from './data/table.js'
import { h } from './dom.js'
import { call } from './redis.js'
import { session } from './session.js'
import { bytesOf, decode, encode, JSON_TYPE, kindOf, textOf } from './value.js'

/** @typedef {{version: string, exists: boolean, type?: string, expires: boolean}} Seen */
/** @typedef {import('./data/table.js').Context} Context */

/** What became of a write, in words. @param {unknown} error */
function outcome(error) {
  const { status, message } = /** @type {import('./session.js').Refusal} */ (error)
  if (status === 412)
    return 'Nothing was written: another client changed the key in the meantime. Check the new value before you try again.'
  if (status === 504 || status === undefined)
    return 'The outcome is unknown: the write may have been applied, or may still be applied. Check the value, and try again if it is still the old one.'
  if (status === 403) return `Permission denied: ${message}.`
  return `Nothing was written: ${message}.`
}

/**
 * @param {string} key percent-encoded @param {Context} context
 * @param {Record<string, (key: Uint8Array) => import('./data/table.js').Source>} collections by type
 */
export function editor(key, context, collections) {
  const { db, changed } = context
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
   * Sends a write on the condition that the key has `version`. A repetition goes by the version that is shown then.
   * @param {string} method @param {string} version empty: it does not exist @param {string} query @param {string} done
   */
  function conditional(method, version, query, done) {
    let isRepeated = false
    return async (/** @type {Uint8Array[]} */ [value]) => {
      const expected = !isRepeated ? version : seen?.exists ? seen.version : ''
      isRepeated = true
      const headers = new Headers(expected ? { 'if-match': `"${expected}"` } : { 'if-none-match': '*' })
      try {
        await session.ask(path + query, { method, headers, body: value && new Uint8Array(value) })
        said.textContent = done
      } catch (error) {
        throw new Error(outcome(error), { cause: error })
      } finally {
        changed()
      }
    }
  }

  /** @param {Uint8Array} value @param {string} version @param {string | null} expires */
  function write(value, version, expires) {
    const submit = conditional('PUT', version, expires ? `&expires_at_ms=${expires}` : '', 'Saved.')
    form(body, { fields: [{ label: 'New value', value }], action: 'Save', submit, close })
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
    /** @param {Uint8Array[]} values @returns {import('./data/changes.js').Change} */
    const change = ([text]) => ({
      commands: [['JSON.SET', name, '$', text]],
      only: [['JSON.GET', name], stored],
    })
    act(body, { label: 'Edit', fields: [{ label: 'Document', value }], change }, context, close)
  }

  function remove() {
    const submit = conditional('DELETE', seen?.version ?? '', '', 'Deleted.')
    form(body, { question: 'Delete this key from all replicas?', action: 'Delete the key', submit, close })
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
    const submit = async (/** @type {Uint8Array[]} */ [to]) => {
      if (!(await call(db, ['RENAMENX', name, to]))) throw new Error('A key with this name exists already')
      location.replace(linkTo(db, encode(to)))
    }
    form(body, { fields: [{ label: 'New name', value: name }], action: 'Save', submit, close })
  }

  return {
    root,
    /** @param {Seen} next */
    update(next) {
      const hasOtherButtons = next.exists !== seen?.exists || next.type !== seen?.type
      seen = next
      if (hasOtherButtons && !body.querySelector('form')) rest()
    },
    /** @param {{write: boolean}} may */
    allow(may) {
      if (may.write === allowed) return
      allowed = may.write
      if (!body.querySelector('form')) rest()
    },
  }
}
