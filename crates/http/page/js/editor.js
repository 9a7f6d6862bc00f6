// Writes and deletes one key by hand, only if it still is as it was seen.

import { h } from './dom.js'
import { session } from './session.js'
import { textOf } from './value.js'

const MOST_BYTES = 256 * 1024 // what a text field can show without standing still

/** @typedef {{version: string, exists: boolean, type?: string}} Seen */
/** @typedef {{text: string, version: string, expires: string | null}} Draft what is edited, and what it was made of */

/** What became of a write, in words. @param {unknown} error */
function outcome(error) {
  const status = /** @type {import('./session.js').Refusal} */ (error).status
  const said = /** @type {Error} */ (error).message
  if (status === 412)
    return 'Nothing was written: another client changed the key in the meantime. Your text is still here: check the new value above before you save again.'
  if (status === 504)
    return 'The outcome is unknown: the write may have been applied, or may still be applied. Check the value above, and save again if it is still the old one.'
  if (status === 403) return `Permission denied: ${said}.`
  return `Nothing was written: ${said}.`
}

/** @param {string} key percent-encoded @param {() => void} done is called when the key has changed */
export function editor(key, done) {
  /** @type {Seen} */
  let seen = { version: '', exists: false }
  let allowed = true
  /** @type {Draft | null} */
  let draft = null
  const said = h('p', { class: 'said', role: 'status' })
  const body = h('div', { class: 'controls' })
  const root = h('section', { class: 'editor', 'aria-label': 'Edit the key' }, body, said)
  const button = (/** @type {string} */ text, /** @type {() => void} */ onclick, kind = '') =>
    h('button', { type: 'button', class: kind || null, onclick, disabled: !allowed }, text)
  const tell = (/** @type {string} */ text) => {
    said.textContent = text
  }

  /** The condition that the key is as it was seen. @param {string} version @returns {Record<string, string>} */
  const same = (version) => (version ? { 'if-match': `"${version}"` } : { 'if-none-match': '*' })

  function rest() {
    draft = null
    const write = seen.exists
      ? seen.type
        ? null
        : button('Edit', edit)
      : button('Write a value', () => open({ text: '', version: '', expires: null }))
    body.replaceChildren(
      ...[write, seen.exists && button('Delete', ask)].filter((b) => b instanceof Element),
      ...(seen.type ? [h('span', { class: 'dim' }, 'Use Redis commands to change its elements.')] : []),
      ...(allowed ? [] : [h('span', { class: 'dim' }, 'You have read-only access to this key.')]),
    )
  }

  async function edit() {
    tell('')
    try {
      const answer = await session.ask(`/v1/kv/${key}`)
      const bytes = new Uint8Array(await answer.arrayBuffer())
      const text = bytes.length <= MOST_BYTES ? textOf(bytes) : null
      if (text === null || /[\0\r]/.test(text))
        return tell(
          'This value is too long or is not plain text, so it cannot be edited here. Use `mydatastore put` or curl.',
        )
      open({
        text,
        version: answer.headers.get('x-mds-version') ?? '',
        expires: answer.headers.get('x-mds-expires-at-ms'),
      })
    } catch (error) {
      tell(`The request failed: ${/** @type {Error} */ (error).message}.`)
    }
  }

  /** @param {Draft} made */
  function open(made) {
    draft = made
    const field = h('textarea', {
      id: 'draft',
      rows: Math.min(20, Math.max(4, made.text.split('\n').length + 1)),
      spellcheck: 'false',
      autocapitalize: 'none',
    })
    field.value = made.text
    let again = false
    const save = async () => {
      const query = made.expires ? `?expires_at_ms=${made.expires}` : ''
      // Who saves again has seen the value that was in the way.
      const version = !again ? made.version : seen.exists ? seen.version : ''
      if (await send('PUT', version, field.value, query)) tell('Saved.')
      else again = true
    }
    body.replaceChildren(
      h('label', { for: 'draft' }, 'New value'),
      field,
      button('Save', save, 'main'),
      button('Cancel', leave),
    )
    field.focus()
  }

  /** Asks once more. */
  function ask() {
    tell('')
    const { version } = seen
    const sure = button(
      'Delete the key',
      async () => {
        if (await send('DELETE', version)) tell('Deleted.')
      },
      'grave-act',
    )
    body.replaceChildren(h('span', null, 'Delete this key from all replicas?'), sure, button('Cancel', leave))
    sure.focus()
  }

  function leave() {
    tell('')
    rest()
    body.querySelector('button')?.focus()
  }

  /** @param {string} method @param {string} version @param {string} [value] */
  async function send(method, version, value, query = '') {
    try {
      await session.ask(`/v1/kv/${key}${query}`, { method, body: value, headers: same(version) })
      leave()
      return true
    } catch (error) {
      tell(outcome(error))
      return false
    } finally {
      done()
    }
  }

  rest()
  return {
    root,
    /** @param {Seen} next */
    update(next) {
      const changed = JSON.stringify(next) !== JSON.stringify(seen)
      seen = next
      if (changed && !draft && !body.querySelector('.grave-act')) rest()
    },
    /** @param {{write: boolean}} may */
    allow(may) {
      if (may.write === allowed) return
      allowed = may.write
      if (!draft) rest()
    },
  }
}
