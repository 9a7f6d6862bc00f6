// What do the replicas hold of this key, who mends it, and what is its value. Looking changes nothing.

import { bytes, clock, command, h, moment, part } from './dom.js'
import { editor } from './editor.js'
import { signs } from './marks.js'
import { judge } from './replicas.js'
import { forHere, session } from './session.js'
import { decode, elements, keyText, kindOf, pathOf, readable, writtenAt } from './value.js'

const AGAIN_MS = 3000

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
  if (replica.type) return h('p', { class: 'state' }, `a ${kindOf(replica.type)} of length ${replica.length}`)
  const found = decode(replica.value ?? '')
  const size = replica.value_bytes ?? found.length
  return [
    readable(found, size > found.length),
    size > found.length &&
      h('p', { class: 'dim small' }, `Showing the first ${bytes(found.length)} of ${bytes(size)}.`),
  ]
}

/** @param {Replica} replica @param {boolean} expired */
function facts({ type, length, value_bytes, expires_at_ms }, expired) {
  const ends = expires_at_ms && `${expired ? 'expired' : 'expires'} ${clock(expires_at_ms)}`
  return [type && `${kindOf(type)} of length ${length}`, bytes(value_bytes ?? 0), ends]
    .filter(Boolean)
    .join(', ')
}

/** What is in a collection. One replica is asked, so that none is mended by it. @param {string} key @param {Replica} replica */
function collection(key, replica) {
  const root = h('div', null, h('p', { class: 'dim' }, 'Loading elements…'))
  session
    .ask(`/v1/kv/${key}?r=1`)
    .then(async (answer) => {
      const shown = elements(replica.type ?? '', await answer.json())
      const older = answer.headers.get('x-mds-version') !== replica.version
      root.replaceChildren(
        shown,
        ...(older
          ? [
              h(
                'p',
                { class: 'dim small' },
                'These elements are from another version, read from one replica.',
              ),
            ]
          : []),
      )
    })
    .catch((error) => root.replaceChildren(h('p', { class: 'dim' }, `The request failed: ${error.message}.`)))
  return root
}

/** @param {string[]} parts @param {string} address the key, percent-encoded */
export function key(parts, address) {
  const key = pathOf(address)
  if (/^\.\.?$/.test(key)) {
    const why = 'Browsers treat this key as a directory in a URL, so the page cannot load it. Use a terminal:'
    return {
      root: h(
        'div',
        { class: 'onekey' },
        h('h1', null, h('code', null, key)),
        h('p', null, why),
        command(forHere(`mydatastore get ${key}`)),
      ),
    }
  }
  const leaving = new AbortController()
  const head = part('div', { class: 'standing', role: 'status' })
  const now = part('section', { class: 'value' })
  const each = part('section')
  const change = editor(key, () => look())
  let asked = 0

  async function look() {
    asked = Date.now()
    try {
      const answer = await session.ask(`/v1/replicas/${key}`, { signal: leaving.signal })
      show(/** @type {Replicas} */ (await answer.json()))
    } catch (error) {
      if (leaving.signal.aborted) return
      head.say(String(error), () =>
        h(
          'p',
          { class: 'empty' },
          `The request failed: ${/** @type {Error} */ (error).message}. The page keeps retrying.`,
        ),
      )
    }
  }

  /** @param {Replicas} found */
  function show(found) {
    const judged = judge(found)
    const { kinds, newest, title, why } = judged
    head.say([kinds, title, why], () => [
      signs(kinds, undefined, 9),
      h('div', null, h('strong', null, title), h('p', { class: 'dim' }, why)),
    ])
    const latest = found.replicas.find((replica) => replica.version === newest && replica.state === 'value')
    const expired = (latest?.expires_at_ms ?? Infinity) < Date.now()
    now.say(
      latest && [latest.version, latest.value, expired],
      () =>
        latest && [
          h('h2', null, 'Value ', h('span', { class: 'dim' }, facts(latest, expired))),
          latest.type ? collection(key, latest) : value(latest),
        ],
    )
    change.update({ version: newest, exists: Boolean(latest) && !expired, type: latest?.type })
    each.say([found.replicas, found.partition], () => [
      h('h2', null, 'Replicas ', h('span', { class: 'dim' }, `partition ${found.partition}`)),
      h(
        'ul',
        { class: 'replicas' },
        found.replicas.map((replica, i) => card(replica, kinds[i])),
      ),
    ])
  }
  look()

  return {
    root: h(
      'div',
      { class: 'onekey' },
      h('p', { class: 'chapter' }, h('a', { href: '#/keys' }, 'Keys')),
      h('h1', { class: 'thekey' }, h('code', null, keyText(key))),
      head.root,
      now.root,
      change.root,
      each.root,
    ),
    /** The cluster goes on, and so may this key. @param {import('./model.js').Model} model */
    update(model) {
      change.allow(model.may)
      if (!model.stale && Date.now() - asked > AGAIN_MS) look()
    },
    close: () => leaving.abort(),
  }
}
