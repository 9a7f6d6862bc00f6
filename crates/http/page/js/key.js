// One key: its value, the forms that change it, and what each replica holds. Looking at it repairs no replica.

import { hash, list, set, zset } from './data/collections.js'
import { documentView } from './data/document.js'
import { nameOf } from './data/keyspaces.js'
import { groups, stream } from './data/streams.js'
import { table } from './data/table.js'
import { viewer } from './data/viewer.js'
import { bytes, clock, h, moment, part, plural, span } from './dom.js'
import { editor } from './editor.js'
import { signs } from './marks.js'
import { judge } from './replicas.js'
import { isReadOnly, session } from './session.js'
import { decode, fitsInPath, JSON_TYPE, keyText, kindOf, pathOf, writtenAt } from './value.js'

const AGAIN_MS = 3000
const PAGE = 50 // elements, unless they are large
const PAGE_BYTES = 1e6 // what the page reads of a value without being asked to

/** @type {Record<string, (key: Uint8Array) => import('./data/table.js').Source>} */
const COLLECTIONS = { hash, list, set, zset, stream }

/** @typedef {import('./replicas.js').Replica} Replica @typedef {import('./replicas.js').Replicas} Replicas */

const STATES = { value: '', tombstone: 'deleted', absent: 'no record', away: 'unreachable' }

/** @param {Replica} replica @param {string} kind */
const card = (replica, kind) =>
  h(
    'li',
    { class: kind },
    h(
      'h3',
      null,
      signs([kind], undefined, 7),
      h('a', { href: `#/node/${encodeURIComponent(replica.name)}` }, replica.name),
    ),
    h(
      'div',
      null,
      replica.version &&
        h(
          'p',
          null,
          replica.state === 'tombstone' ? 'deleted ' : 'written ',
          moment(writtenAt(replica.version), true),
          replica.may_be_written_later && ' or later',
          h(
            'span',
            { class: 'dim' },
            replica.stamped_by ? ` via ${replica.stamped_by}` : '',
            replica.epoch ? `, epoch ${replica.epoch}` : '',
          ),
        ),
      replica.state === 'value' && kind === 'older' && value(replica),
      !replica.version && h('p', { class: 'state' }, STATES[replica.state]),
      replica.version && h('p', { class: 'dim small' }, 'version ', h('code', null, replica.version)),
    ),
  )

/** @param {Replica} replica */
function value(replica) {
  if (replica.type === JSON_TYPE)
    return h('p', { class: 'state' }, `a JSON document of ${bytes(replica.value_bytes ?? 0)}`)
  if (replica.type) return h('p', { class: 'state' }, `a ${kindOf(replica.type)} of length ${replica.length}`)
  if (replica.value === undefined && replica.value_bytes)
    return h('p', { class: 'state' }, `a string of ${bytes(replica.value_bytes)}`)
  return viewer(decode(replica.value ?? ''), replica.value_bytes)
}

/** The most bytes of a string that the screen loads. A bitmap can have 512 MiB. */
const SHOWN_BYTES_MAX = 16 * 1024 * 1024

/** @param {Replica} replica @param {boolean} expired */
const facts = ({ type, length, value_bytes = 0, page_bytes = 0, expires_at_ms: at }, expired) => [
  h('span', { class: 'type' }, kindOf(type)),
  type && type !== JSON_TYPE && h('span', null, plural(length ?? 0, 'element')),
  h('span', null, bytes(value_bytes + page_bytes)),
  h(
    'span',
    null,
    !at
      ? 'no TTL'
      : expired
        ? `expired ${clock(at)}`
        : [`TTL ${span(at - Date.now())}`, clock(at) && `, until ${clock(at)}`],
  ),
]

/** `#/key/KEY` is a key of the Cluster port. @param {string[]} parts @param {string} address */
export const key = (parts, address) => keyScreen('cluster', address)

/** @param {import('./redis.js').Db} db @param {string} address the key, percent-encoded */
export function keyScreen(db, address) {
  const key = pathOf(address)
  const title = [
    h('p', { class: 'chapter' }, h('a', { href: `#/db/${db}` }, 'Keys'), ` · ${nameOf(db)}`),
    h('h1', { class: 'thekey' }, h('code', null, keyText(key) || '""')),
  ]
  if (!fitsInPath(key)) {
    const why = 'Browsers cannot put this key into the path of a URL, so this screen cannot load it. '
    const other = h('a', { href: `#/console/${db}` }, 'Use the console.')
    return { root: h('div', { class: 'onekey' }, title, h('p', null, why, other)) }
  }
  const leaving = new AbortController()
  const head = part('div', { class: 'standing', role: 'status' })
  const summary = part('p', { class: 'summary' })
  const now = part('section', { class: 'value' })
  const partition = part('h2')
  const cards = part('ul', { class: 'replicas' })
  /** The newest value that any replica has. @type {Replica | undefined} */
  let latest
  /** @type {{root: HTMLElement, refresh: () => unknown}[]} */
  let tables = []
  let differ = false
  let hasWritten = false
  let asked = 0
  let isNodeGone = false

  /** @type {import('./data/table.js').Context} */
  const context = {
    db,
    isPeeking: () => differ && !hasWritten,
    version: () => latest?.version,
    size: () =>
      Math.max(
        1,
        Math.min(
          PAGE,
          Math.floor((PAGE_BYTES * (latest?.length || 1)) / (latest?.page_bytes || latest?.value_bytes || 1)),
        ),
      ),
    changed() {
      hasWritten = true
      return look()
    },
  }
  const change = editor(key, context, COLLECTIONS)

  const read = () => session.ask(`/v1/kv/${key}?db=${db}${context.isPeeking() ? '&r=1' : ''}`)

  async function readDocument() {
    const answer = await read()
    if (answer.headers.get('x-mds-type') === JSON_TYPE) return answer
    await answer.body?.cancel()
    throw new Error('the key holds no JSON document any more')
  }

  function largeSize() {
    const size = latest?.value_bytes ?? 0
    return size > PAGE_BYTES && size
  }

  /** The value as `/v1/kv` gives it: a string, or a short collection as JSON. */
  async function whole() {
    const answer = await read()
    const size = Number(answer.headers.get('content-length'))
    if (size <= SHOWN_BYTES_MAX || !answer.body) return viewer(new Uint8Array(await answer.arrayBuffer()))
    const [reader, beginning] = [answer.body.getReader(), new Uint8Array(SHOWN_BYTES_MAX)]
    let filled = 0
    while (filled < SHOWN_BYTES_MAX) {
      const piece = (await reader.read()).value?.subarray(0, SHOWN_BYTES_MAX - filled)
      if (!piece) break
      beginning.set(piece, filled)
      filled += piece.length
    }
    await reader.cancel()
    return viewer(beginning.subarray(0, filled), size)
  }

  /** @param {Replica} replica */
  function content(replica) {
    if (replica.type === JSON_TYPE) {
      tables = [documentView(readDocument, largeSize, context.version)]
      return [h('h2', null, 'Document'), tables[0].root]
    }
    const name = decode(key)
    const source = COLLECTIONS[replica.type ?? '']
    tables = source ? [table(source(name), { ...context, withoutCommands: whole })] : []
    if (replica.type === 'stream') tables.push(table(groups(name, context), context))
    if (tables.length)
      return tables.map(({ root }, i) => [h('h2', null, i ? 'Consumer groups' : 'Elements'), root]).reverse()
    // A replica tells only the beginning of its value.
    const shown = h('div', null, value(replica))
    const size = replica.value_bytes ?? 0
    const more = () =>
      whole().then(
        (all) => shown.replaceChildren(all),
        (error) => shown.append(h('p', { class: 'error' }, `The request failed: ${error.message}.`)),
      )
    if (size > PAGE_BYTES) shown.append(h('button', { type: 'button', onclick: more }, 'Show more'))
    else if (size > decode(replica.value ?? '').length) more()
    return [h('h2', null, 'Value'), shown]
  }

  async function look() {
    const mine = (asked = performance.now())
    try {
      const answer = await session.ask(`/v1/replicas/${key}?db=${db}`, { signal: leaving.signal })
      const found = await answer.json()
      if (mine !== asked) return
      root.classList.toggle('read-only', isReadOnly(answer))
      change.allow(!isReadOnly(answer))
      show(found)
    } catch (error) {
      if (leaving.signal.aborted) return
      summary.root.before(head.root)
      head.say(String(error), () =>
        h('p', { class: 'empty' }, `The request failed: ${/** @type {Error} */ (error).message}.`),
      )
    }
  }

  /** @param {Replicas} found */
  function show(found) {
    const { kinds, newest, title, why } = judge(found)
    head.say([kinds, title, why], () => [
      signs(kinds, undefined, 9),
      h('div', null, h('strong', null, title), h('p', { class: 'dim' }, why)),
    ])
    const replica = (latest = found.replicas.find((one) => one.version === newest && one.state === 'value'))
    const expired = (replica?.expires_at_ms ?? Infinity) < Date.now()
    differ = kinds.some((kind) => kind === 'older' || kind === 'none')
    // The state of the replicas comes first only if there is no value to show.
    const place = replica ? cards.root : summary.root
    if (place.previousElementSibling !== head.root) place.before(head.root)
    summary.say(
      replica && [newest, replica.expires_at_ms && Date.now()],
      () => replica && facts(replica, expired),
    )
    // A table keeps its page while the collection changes.
    now.say(replica && (replica.type ?? replica.version), () => replica && content(replica))
    if (replica) for (const one of tables) one.refresh()
    change.update({
      version: newest,
      exists: Boolean(replica) && !expired,
      type: replica?.type,
      expires: Boolean(replica?.expires_at_ms),
    })
    partition.say(found.partition, () => [
      'Replicas ',
      h('span', { class: 'dim' }, `partition ${found.partition}`),
    ])
    cards.say(found.replicas, () => found.replicas.map((one, i) => card(one, kinds[i])))
    copies.hidden = false
  }

  const copies = h('section', { class: 'copies', hidden: true }, partition.root, cards.root)
  const root = h('div', { class: 'onekey' }, title, summary.root, change.root, now.root, copies)
  look()
  // It has a timer of its own, because not every user may watch the cluster.
  const timer = setInterval(() => {
    if (!isNodeGone && !document.hidden && performance.now() - asked > AGAIN_MS) look()
  }, AGAIN_MS / 3)
  return {
    root,
    /** @param {import('./model.js').Model} model */
    update(model) {
      isNodeGone = Boolean(model.stale)
    },
    close() {
      clearInterval(timer)
      leaving.abort()
    },
  }
}
