// The choice of a keyspace: a database of the single-Redis port, or the keys of the Cluster port.

import { h, plural } from '../dom.js'
import { call } from '../redis.js'
import { kept, session } from '../session.js'
import { textOf } from '../value.js'

/** @typedef {import('../redis.js').Db} Db */

const ASKS = 4 // a page of a listing may be empty and not be the last: so many are read to find a key

const DATABASES_MAX = 256

/** @param {number} count */
const databases = (count) => Array.from({ length: count }, (_, number) => String(number))

/** All that a cluster can have. The node refuses those that it lacks. */
export const KEYSPACES = [...databases(DATABASES_MAX), 'cluster']

/** @param {Db} db */
export const nameOf = (db) => (db === 'cluster' ? 'Cluster port' : `Database ${db}`)

/** @param {Db} db @param {string} key percent-encoded */
export const linkTo = (db, key) => `#/db/${db}/key/${key}`

/** @param {Db} db */
export const remember = (db) => kept('sessionStorage', 'db', db)

/** The keyspace that this tab used last, or else one that has keys. @returns {Promise<Db>} */
export async function usual() {
  const last = kept('sessionStorage', 'db')
  if (last && KEYSPACES.includes(last)) return last
  for (const query of ['db=0', 'db=cluster', '']) {
    let cursor = ''
    for (let asked = 0; asked < ASKS; asked++) {
      const page = await session.json(`/v1/list?limit=1&${query}${cursor}`).catch(() => null)
      if (page?.records.length) return String(page.records[0].database ?? 'cluster')
      if (!page?.next) break
      cursor = `&cursor=${encodeURIComponent(page.next)}`
    }
  }
  return '0'
}

/** A list to choose from. It shows the numbers of keys if the user may run INFO. @param {Db} db @param {(db: Db) => void} chosen */
export function chooser(db, chosen) {
  const option = (/** @type {Db} */ one) => h('option', { value: one, selected: one === db }, nameOf(one))
  const options = databases(Math.max(session.databases, Number(db) + 1 || 0)).map(option)
  const clusterPort = option('cluster')
  const select = h('select', { onchange: () => chosen(select.value) }, [...options, clusterPort])
  // INFO on the Cluster port counts the keys of the databases too, so that keyspace gets no number.
  call('0', ['INFO', 'keyspace'])
    .finally(() => {
      // This may have been the first answer of the node.
      const added = databases(session.databases).slice(options.length).map(option)
      clusterPort.before(...added)
      options.push(...added)
    })
    .then(
      (info) => {
        for (const [, one, keys] of (textOf(info) ?? '').matchAll(/^db(\d+):keys=(\d+)/gm))
          options[Number(one)].textContent = `${nameOf(one)} (${plural(Number(keys), 'key')})`
      },
      () => {},
    )
  return { root: h('label', null, 'Keyspace', select), select }
}
