// All keys, or those that begin in one way, page by page.

import { bytes, clock, h, moment, plural } from './dom.js'
import { session } from './session.js'
import { keyText, writtenAt } from './value.js'

const PAGE = 50 // keys that are shown at a time
const ASKS = 8 // an answer may hold nothing and not be the last: so often it is asked on without a click

/** @param {string[]} parts @param {string} prefix percent-encoded */
export function keys(parts, prefix) {
  const field = h('input', {
    id: 'find',
    type: 'search',
    value: prefix ? keyText(prefix) : '',
    autocomplete: 'off',
    autocapitalize: 'none',
    spellcheck: 'false',
  })
  const find = (/** @type {Event} */ event) => {
    event.preventDefault()
    location.hash = `#/keys${field.value ? `/${encodeURIComponent(field.value)}` : ''}`
  }
  const rows = h('tbody')
  const said = h('p', { class: 'dim', role: 'status' }, 'Loading keys…')
  const more = h('button', { type: 'button', hidden: true, onclick: () => next() }, 'More')
  const leaving = new AbortController()
  let cursor = ''
  let shown = 0

  /** One page of the screen, which may take several of the node's. */
  async function next() {
    more.hidden = true
    said.textContent = 'Loading keys…'
    const until = shown + PAGE
    try {
      for (let asked = 0; asked < ASKS && shown < until; asked++) {
        const query = new URLSearchParams({ limit: String(until - shown) })
        if (cursor) query.set('cursor', cursor)
        const page = await (
          await session.ask(`/v1/list?${query}${prefix ? `&prefix=${prefix}` : ''}`, {
            signal: leaving.signal,
          })
        ).json()
        rows.append(...page.records.map(row))
        shown += page.records.length
        cursor = page.next
        if (cursor === null) break
      }
      more.hidden = cursor === null
      more.textContent = shown < until ? 'Continue searching' : 'More'
      const none = prefix ? 'No key has this prefix.' : 'There are no keys.'
      said.textContent =
        cursor !== null
          ? `${plural(shown, 'key')} so far, in partition order.`
          : shown
            ? `${plural(shown, 'key')} in total.`
            : none
    } catch (error) {
      if (leaving.signal.aborted) return
      more.hidden = false
      more.textContent = 'Try again'
      said.textContent = `The request failed: ${/** @type {Error} */ (error).message}.`
    }
  }
  next()

  return {
    root: h(
      'div',
      { class: 'keys' },
      h('h1', null, 'Keys'),
      h(
        'form',
        { class: 'find', onsubmit: find },
        h('label', { for: 'find' }, 'Key or prefix'),
        field,
        h('button', { class: 'main' }, 'Find'),
      ),
      prefix &&
        h(
          'p',
          null,
          'Open the exact key: ',
          h('a', { href: `#/key/${prefix}` }, h('code', null, keyText(prefix))),
        ),
      h(
        'table',
        { class: 'wide' },
        h(
          'thead',
          null,
          h(
            'tr',
            null,
            h('th', { scope: 'col' }, 'Key'),
            h('th', { scope: 'col' }, 'Written'),
            h('th', { scope: 'col', class: 'figure' }, 'Size'),
          ),
        ),
        rows,
      ),
      said,
      more,
    ),
    close: () => leaving.abort(),
  }
}

/** @param {{key: string, version: string, value_bytes: number, expires_at_ms?: number}} record */
const row = (record) =>
  h(
    'tr',
    null,
    h('th', { scope: 'row' }, h('a', { href: `#/key/${record.key}` }, h('code', null, keyText(record.key)))),
    h(
      'td',
      null,
      moment(writtenAt(record.version)),
      record.expires_at_ms && h('span', { class: 'dim' }, ` expires ${clock(record.expires_at_ms)}`),
    ),
    h('td', { class: 'figure' }, bytes(record.value_bytes)),
  )
