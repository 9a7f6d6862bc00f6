// Deletes the keys of a search, after a preview. The page sends the commands as its user, so closing it stops them.

import { bytes, h, plural } from '../dom.js'
import { ErrorReply, run } from '../redis.js'
import { decode, keyText } from '../value.js'
import { failureOf } from './changes.js'
import { batch } from './level.js'

const EXAMPLES = 10
/** The names in one request. JSON can double their percent-encoded length, and a body may have 1 MiB. */
const NAME_BYTES_MAX = 300e3

/** @param {string[]} keys @returns {Generator<string[]>} */
function* chunks(keys) {
  for (let from = 0, to = 0; from < keys.length; from = to) {
    for (let size = 0; to < keys.length && size < NAME_BYTES_MAX; to++) size += keys[to].length
    yield keys.slice(from, to)
  }
}

/**
 * @param {HTMLElement} place
 * @param {{db: import('../redis.js').Db, query: string, pattern: string, title: import('../dom.js').Child, signal: AbortSignal, done: (result: string) => void}} search
 * @returns {Promise<void>}
 */
export async function purge(place, { db, query, pattern, title, signal: leaving, done }) {
  const stopping = new AbortController()
  const signal = AbortSignal.any([leaving, stopping.signal])
  const said = h('p', { role: 'status' }, 'Counting…')
  const examples = h('ul')
  const confirm = h('button', { type: 'button', class: 'grave-act', hidden: true, onclick: remove })
  const cancel = h('button', { type: 'button', onclick: () => stopping.abort() }, 'Cancel')
  const root = h(
    'section',
    { class: 'edit purge' },
    h('h2', null, title),
    said,
    examples,
    // The button that appears must not take the place of the one that a user is about to press.
    h('div', { class: 'controls' }, cancel, confirm),
  )
  signal.addEventListener('abort', () => root.remove())
  place.replaceChildren(root)
  cancel.focus()

  /** Ends when another form takes this one's place, and with it the way to stop. @param {string} path @returns {AsyncGenerator<import('./tree.js').Batch>} */
  async function* batches(path) {
    for (let cursor = /** @type {string | null} */ (''); cursor !== null;) {
      if (!root.isConnected) stopping.abort()
      const found = await batch(path, cursor, signal)
      yield found
      cursor = found.next
    }
  }

  /** @returns {Promise<void>} */
  async function remove() {
    confirm.hidden = examples.hidden = true
    cancel.textContent = 'Stop'
    cancel.focus()
    said.textContent = 'Deleting…'
    let [deleted, end] = [0, '']
    try {
      for await (const { records } of batches(`/v1/list?${query}&limit=500`))
        for (const keys of chunks(records.map(({ key }) => key))) {
          // These are not aborted, so that the count is right.
          const replies = await run(
            db,
            keys.map((key) => ['DEL', decode(key)]),
            undefined,
            pattern,
          ).catch((error) => {
            throw failureOf(error)
          })
          deleted += replies.filter((reply) => reply === 1).length
          said.textContent = `Deleted ${plural(deleted, 'key')} so far…`
          const refusal = replies.find((reply) => reply instanceof ErrorReply)
          if (refusal) throw failureOf(refusal)
        }
    } catch (error) {
      end = signal.aborted ? ', then stopped' : `, then failed: ${/** @type {Error} */ (error).message}`
    }
    root.remove()
    if (!leaving.aborted) done(`Deleted ${plural(deleted, 'key')}${end}.`)
  }

  let [keys, size] = [0, 0]
  try {
    for await (const { total } of batches(`/v1/tree?${query}`)) {
      keys += total?.keys ?? 0
      size += total?.value_bytes ?? 0
      said.textContent = `Counting… ${plural(keys, 'key')} so far.`
    }
    for await (const { records } of keys ? batches(`/v1/list?${query}&limit=${EXAMPLES}`) : []) {
      for (const { key } of records.slice(0, EXAMPLES - examples.children.length))
        examples.append(h('li', null, h('code', null, keyText(key) || '""')))
      if (examples.children.length >= Math.min(keys, EXAMPLES)) break
    }
  } catch (error) {
    said.textContent = `The request failed: ${/** @type {Error} */ (error).message}.`
    return
  }
  said.textContent = keys
    ? `This deletes ${plural(keys, 'key')} with ${bytes(size)}, and matching keys that are written meanwhile. It cannot be undone. Among them:`
    : 'No key matches.'
  confirm.textContent = `Delete ${plural(keys, 'key')}`
  confirm.hidden = !keys
}
