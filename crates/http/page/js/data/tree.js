// Keys in order, and grouped by the colons in their names. Pure.

/** @typedef {{key: string, type: string, length?: number, value_bytes: number, expires_at_ms?: number}} Listed as `/v1/list` gives it */
/** @typedef {{key: string, value_bytes: number, expires_at_ms?: undefined, keys: Listed[]}} Folder `key` is the prefix of its keys */
/** @typedef {'name' | 'size' | 'ttl'} Order */

const { compare } = new Intl.Collator('en', { numeric: true })

/**
 * What is directly below a prefix: a folder for each next part that several keys share, and the other keys.
 * @param {Listed[]} keys all begin with the prefix @param {string} prefix @returns {(Listed | Folder)[]}
 */
export function level(keys, prefix) {
  /** @type {Map<string, Listed[]>} */
  const groups = new Map()
  const leaves = []
  for (const one of keys) {
    const end = one.key.indexOf(':', prefix.length) + 1
    const name = one.key.slice(0, end)
    if (!end) leaves.push(one)
    else if (!groups.get(name)?.push(one)) groups.set(name, [one])
  }
  const folders = [...groups].map(([key, keys]) =>
    keys.length === 1
      ? keys[0]
      : { key, keys, value_bytes: keys.reduce((sum, one) => sum + one.value_bytes, 0) },
  )
  return [...folders, ...leaves]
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
