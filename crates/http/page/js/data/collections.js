// How hashes, lists, sets and sorted sets are paged and changed with Redis commands.

import { span } from '../dom.js'
import { bytesOf, textOf } from '../value.js'
import { milliseconds } from './formats.js'

/** @typedef {import('./table.js').Source} Source @typedef {import('./table.js').Action} Action */
/** @typedef {import('./table.js').Position} Position @typedef {import('./table.js').Read} Read */
/** @typedef {import('../redis.js').Command} Command */

/** For each scan, the command that reads one element by its name. */
const LOOKUPS = { HSCAN: 'HGET', SSCAN: 'SISMEMBER', ZSCAN: 'ZSCORE' }

/** @template T @param {T[]} flat @returns {[T, T][]} */
export const pairs = (flat) =>
  Array.from({ length: flat.length / 2 }, (_, i) => [flat[2 * i], flat[2 * i + 1]])

/** @param {string} what @param {Command} command @returns {Action} */
export const removal = (what, command) => ({
  label: 'Remove',
  question: `Remove this ${what}?`,
  change: () => ({ commands: [command] }),
})

/**
 * One step of HSCAN, SSCAN or ZSCAN. Text without wildcards is searched for anywhere in a name. The element with exactly
 * that name comes first, wherever the scan would meet it.
 * @param {Read} read @param {'HSCAN' | 'SSCAN' | 'ZSCAN'} command @param {Uint8Array} key @param {Position} position
 * @returns {Promise<{items: Uint8Array[][], next: string | null}>} each item is a name, and its value or score
 */
async function scan(read, command, key, { at, find, size }) {
  const match = find ? ['MATCH', /[*?[]/.test(find) ? find : `*${find.replaceAll('\\', '\\\\')}*`] : []
  const [[cursor, flat], exact] = await Promise.all([
    read([command, key, at ?? 0, ...match, 'COUNT', find ? size * 20 : size]),
    find && at === null && read([LOOKUPS[command], key, find]),
  ])
  /** @type {Uint8Array[][]} */
  const scanned = command === 'SSCAN' ? flat.map((/** @type {Uint8Array} */ name) => [name]) : pairs(flat)
  const others = scanned.filter(([name]) => !find || textOf(name) !== find)
  return {
    items: exact ? [[bytesOf(find), exact], ...others] : others,
    next: textOf(cursor) === '0' ? null : textOf(cursor),
  }
}

/** @param {Uint8Array} key @returns {Source} */
export function hash(key) {
  /** @param {Uint8Array} field @param {Uint8Array} value @param {number | undefined} ttl negative: none; undefined: not known @returns {Action} */
  function edit(field, value, ttl) {
    const shown = ttl && ttl > 0 ? `${Math.ceil(ttl / 1000)}s` : ''
    return {
      label: 'Edit',
      fields: [
        { label: 'Value', value },
        ...(ttl === undefined ? [] : [{ label: 'TTL of the field', hint: 'none', value: bytesOf(shown) }]),
      ],
      change([changed, typed]) {
        const time = (typed && textOf(typed)) || ''
        const expiry = time === shown ? ['KEEPTTL'] : ['PX', time && milliseconds(time)]
        // HSET removes the TTL, also one that the field has got since it was read.
        const removesTtl = ttl === undefined || (shown && !time)
        const set = removesTtl ? ['HSET', key] : ['HSETEX', key, ...expiry, 'FIELDS', 1]
        return { only: [['HGET', key, field], value], commands: [[...set, field, changed]] }
      },
    }
  }
  return {
    what: 'fields',
    find: 'Field or pattern',
    async page(read, position) {
      const { items: fields, next } = await scan(read, 'HSCAN', key, position)
      const names = fields.map(([field]) => field)
      // The command is refused until all nodes know field expiry.
      /** @type {number[]} */
      const ttls = names.length
        ? await read(['HPTTL', key, 'FIELDS', names.length, ...names]).catch(() => [])
        : []
      const expires = ttls.some((ttl) => ttl > 0)
      const rows = fields.map(([field, value], i) => ({
        cells: [field, value, ...(expires ? [ttls[i] > 0 ? span(ttls[i]) : ''] : [])],
        actions: [edit(field, value, ttls[i]), removal('field', ['HDEL', key, field])],
      }))
      return { columns: ['Field', 'Value', ...(expires ? ['TTL'] : [])], rows, next }
    },
    add: {
      label: 'Add a field',
      fields: [{ label: 'Field', isName: true }, { label: 'Value' }],
      change: ([field, value]) => ({
        commands: [['HSETNX', key, field, value]],
        ifZero: 'This field exists already',
      }),
    },
  }
}

/** @param {Uint8Array} key @returns {Source} */
export function list(key) {
  /** @param {number} index @param {Uint8Array} value @returns {Action[]} */
  function actions(index, value) {
    /** @param {Command[]} commands @returns {import('./changes.js').Change} */
    const change = (commands) => ({ only: [['LINDEX', key, index], value], isByIndex: true, commands })
    // Redis removes by value, so the element first gets one that no other has.
    const remove = () => {
      const mark = crypto.getRandomValues(new Uint8Array(16))
      return change([
        ['LSET', key, index, mark],
        ['LREM', key, index < 0 ? -1 : 1, mark],
      ])
    }
    return [
      {
        label: 'Edit',
        fields: [{ label: 'Element', value }],
        change: ([changed]) => change([['LSET', key, index, changed]]),
      },
      { label: 'Remove', question: 'Remove this element?', change: remove },
    ]
  }
  return {
    what: 'elements',
    find: 'Start at index',
    orders: ['Head first', 'Tail first'],
    async page(read, { at, find, isReversed, size }) {
      if (!/^\s*(-?\d{1,15})?\s*$/.test(find)) throw new Error('the index must be an integer')
      /** @type {number} */
      const length = await read(['LLEN', key])
      const start = find.trim() ? Number(find) : isReversed ? -1 : 0
      const first = at ?? (start < 0 ? length + start : start)
      const [from, to] = isReversed ? [first - size + 1, first] : [first, first + size - 1]
      /** @type {Uint8Array[]} */
      const items = to < 0 ? [] : await read(['LRANGE', key, Math.max(0, from), to])
      const rows = items.map((value, i) => {
        const index = Math.max(0, from) + i
        return { cells: [index, value], actions: actions(index, value) }
      })
      const next = isReversed ? from - 1 : to + 1
      return {
        columns: ['Index', 'Element'],
        rows: isReversed ? rows.reverse() : rows,
        next: next >= 0 && next < length ? next : null,
      }
    },
    add: {
      label: 'Add an element',
      fields: [{ label: 'Element' }, { label: 'Position', choices: ['Tail', 'Head'] }],
      change: ([value, end]) => ({ commands: [[textOf(end) === 'Head' ? 'LPUSH' : 'RPUSH', key, value]] }),
    },
  }
}

/** @param {Uint8Array} key @returns {Source} */
export function set(key) {
  /** @param {Uint8Array} member @returns {Action} */
  const edit = (member) => ({
    label: 'Edit',
    fields: [{ label: 'Member', value: member }],
    change: ([changed]) => ({
      only: [['SISMEMBER', key, member], bytesOf('1')],
      // In this order the set is never empty, so it keeps its TTL.
      commands:
        String(changed) === String(member)
          ? []
          : [
              ['SADD', key, changed],
              ['SREM', key, member],
            ],
    }),
  })
  return {
    what: 'members',
    find: 'Member or pattern',
    async page(read, position) {
      const { items, next } = await scan(read, 'SSCAN', key, position)
      const rows = items.map(([member]) => ({
        cells: [member],
        actions: [edit(member), removal('member', ['SREM', key, member])],
      }))
      return { columns: ['Member'], rows, next }
    },
    add: {
      label: 'Add a member',
      fields: [{ label: 'Member' }],
      change: ([member]) => ({ commands: [['SADD', key, member]], ifZero: 'This member exists already' }),
    },
  }
}

/** @param {Uint8Array} key @returns {Source} */
export function zset(key) {
  /** @param {Uint8Array} member @param {Uint8Array} score @returns {Action} */
  const edit = (member, score) => ({
    label: 'Edit',
    fields: [{ label: 'Score', hint: '', value: score }],
    change: ([changed]) => ({
      only: [['ZSCORE', key, member], score],
      commands: [['ZADD', key, changed, member]],
    }),
  })
  /** @param {Read} read @param {Position} position */
  async function range(read, { at, isReversed, size }) {
    const from = at ?? 0
    /** @type {Uint8Array[]} */
    const items = await read(['ZRANGE', key, from, from + size, ...(isReversed ? ['REV'] : []), 'WITHSCORES'])
    return { items: pairs(items).slice(0, size), next: items.length > 2 * size ? from + size : null }
  }
  return {
    what: 'members',
    find: 'Member or pattern',
    orders: ['Lowest score first', 'Highest score first'],
    async page(read, position) {
      const { items, next } = await (position.find
        ? scan(read, 'ZSCAN', key, position)
        : range(read, position))
      const rows = items.map(([member, score]) => ({
        cells: [member, textOf(score)],
        actions: [edit(member, score), removal('member', ['ZREM', key, member])],
      }))
      return { columns: ['Member', 'Score'], rows, next }
    },
    add: {
      label: 'Add a member',
      fields: [{ label: 'Member' }, { label: 'Score', hint: '', value: bytesOf('0') }],
      change: ([member, score]) => ({
        commands: [['ZADD', key, 'NX', score, member]],
        ifZero: 'This member exists already',
      }),
    },
  }
}
