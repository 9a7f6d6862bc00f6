// One level of the key tree, added up from the responses of `GET /v1/tree`. Pure.

/**
 * @typedef {{key: string, type: string, length?: number, value_bytes: number, expires_at_ms?: number}} Listed as `/v1/list` gives it
 * @typedef {{keys: number, value_bytes: number, expiring: number}} Totals
 * @typedef {Totals & {key: string, first: Listed, expires_at_ms?: undefined}} Folder `key` is the prefix of its keys
 * @typedef {{total?: Totals, folders?: Record<string, Totals & {first: Listed}>, records: Listed[], has_skipped?: boolean, next: string | null}} Batch
 * @typedef {'name' | 'size' | 'ttl'} Order
 */

/** Keys outside of folders that a level of the tree keeps. */
const RECORDS_MAX = 2000

const { compare } = new Intl.Collator('en', { numeric: true })

/** @param {Totals} sum @param {Totals} more @returns {void} */
function add(sum, more) {
  sum.keys += more.keys
  sum.value_bytes += more.value_bytes
  sum.expiring += more.expiring
}

/** One pass over the keys. */
export class Tally {
  /** @type {Totals} */
  total = { keys: 0, value_bytes: 0, expiring: 0 }
  /** @type {Map<string, Folder>} */
  folders = new Map()
  /** @type {Listed[]} */
  records = []
  hasSkipped = false
  /** Null at the end. @type {string | null} */
  cursor = ''

  /** @param {Batch} batch of the tree, or of a plain list, which has no totals @returns {void} */
  take({ total, folders = {}, records, has_skipped = false, next }) {
    const value_bytes = records.reduce((sum, one) => sum + one.value_bytes, 0)
    add(this.total, total ?? { keys: records.length, value_bytes, expiring: 0 })
    for (const [key, folder] of Object.entries(folders)) {
      const known = this.folders.get(key)
      if (known) add(known, folder)
      else this.folders.set(key, { key, ...folder })
    }
    if (!total || this.records.length < RECORDS_MAX) this.records.push(...records)
    this.hasSkipped ||= has_skipped
    this.cursor = next
  }

  get isExact() {
    return this.cursor === null && !this.hasSkipped
  }

  /** Keys that are counted, but neither listed nor in a folder. */
  get unlisted() {
    return [...this.folders.values()].reduce(
      (left, one) => left - one.keys,
      this.total.keys - this.records.length,
    )
  }

  /** A folder of one key is shown as that key. @returns {(Listed | Folder)[]} */
  items() {
    const folders = [...this.folders.values()].map((one) =>
      this.isExact && one.keys === 1 ? one.first : one,
    )
    return [...folders, ...this.records]
  }
}

/** By name with folders first, the largest first, or the next to expire first. @param {(Listed | Folder)[]} items @param {Order} order */
export function sorted(items, order) {
  /** @type {(item: Listed | Folder) => number} */
  const rank = {
    name: (/** @type {Listed | Folder} */ item) => ('keys' in item ? 0 : 1),
    size: (/** @type {Listed | Folder} */ item) => -item.value_bytes,
    ttl: (/** @type {Listed | Folder} */ item) => item.expires_at_ms ?? Number.MAX_VALUE,
  }[order]
  return items.toSorted((a, b) => rank(a) - rank(b) || compare(a.key, b.key))
}
