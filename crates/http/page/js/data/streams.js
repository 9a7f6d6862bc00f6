// How a stream is paged and changed: its entries, its consumer groups, and their consumers and pending entries.

import { count, h, moment, span } from '../dom.js'
import { bytesOf, textOf } from '../value.js'
import { pairs, removal } from './collections.js'
import { split } from './line.js'
import { table } from './table.js'
import { cell } from './viewer.js'

/** @typedef {import('./table.js').Source} Source */

/** IDs between the years 2001 and 2286 are taken to be times. @param {string} id */
const stamped = (id) => [
  h('code', null, id),
  /^\d{13}-/.test(id) && h('div', { class: 'dim small' }, moment(parseInt(id), true)),
]

/** The fields of a reply of XINFO. @param {any[]} flat @returns {Record<string, any>} */
const described = (flat) => Object.fromEntries(pairs(flat).map(([name, value]) => [textOf(name), value]))

/** @param {Uint8Array} key @returns {Source} */
export const stream = (key) => ({
  what: 'entries',
  find: 'Start at ID',
  orders: ['Newest first', 'Oldest first'],
  async page(read, { at, find, isReversed, size }) {
    const [name, start, end] = isReversed ? ['XRANGE', '-', '+'] : ['XREVRANGE', '+', '-']
    /** @type {[Uint8Array, Uint8Array[]][]} */
    const entries = await read([name, key, at ?? (find.trim() || start), end, 'COUNT', size + 1])
    const rows = entries.slice(0, size).map(([id, fields]) => ({
      cells: [
        stamped(textOf(id) ?? ''),
        h(
          'dl',
          null,
          pairs(fields).map(([field, value]) => [h('dt', null, cell(field)), h('dd', null, cell(value))]),
        ),
      ],
      actions: [removal('entry', ['XDEL', key, id])],
    }))
    return { columns: ['ID', 'Fields'], rows, next: entries[size]?.[0] ?? null }
  },
  add: {
    label: 'Add an entry',
    fields: [
      { label: 'Fields and values, quoted as in redis-cli', hint: 'event login user "Ann Lee"' },
      { label: 'ID', hint: '*' },
    ],
    change([typed, id]) {
      const words = split(textOf(typed) ?? '')
      if (!words.length || words.length % 2)
        throw new Error('An entry needs one or more fields, each with a value')
      return { commands: [['XADD', key, id.length ? id : '*', ...words]] }
    },
  },
})

/** @param {Uint8Array} key @param {import('./table.js').Context} context @returns {Source} */
export const groups = (key, context) => ({
  what: 'consumer groups',
  async page(read) {
    /** @type {Record<string, any>[]} */
    const all = (await read(['XINFO', 'GROUPS', key])).map(described)
    const rows = all.map(({ name, consumers, pending, lag, 'last-delivered-id': last }) => ({
      cells: [
        name,
        count(consumers),
        count(pending),
        lag === null ? 'unknown' : count(Number(lag)),
        h('code', null, textOf(last)),
      ],
      details: () =>
        h(
          'div',
          { class: 'group' },
          h('h3', null, 'Consumers'),
          table(consumersOf(key, name), context).root,
          h('h3', null, 'Pending entries'),
          table(pendingOf(key, name), context).root,
        ),
      actions: [
        {
          label: 'Edit',
          fields: [{ label: 'Last delivered ID', hint: '', value: last }],
          change: (/** @type {Uint8Array[]} */ [id]) => ({ commands: [['XGROUP', 'SETID', key, name, id]] }),
        },
        removal('group, with its pending entries', ['XGROUP', 'DESTROY', key, name]),
      ],
    }))
    return { columns: ['Group', 'Consumers', 'Pending', 'Lag', 'Last delivered'], rows, next: null }
  },
  add: {
    label: 'Add a group',
    fields: [
      { label: 'Group', isName: true },
      {
        label: 'Deliver entries after this ID ($ is the newest, 0 delivers all)',
        hint: '',
        value: bytesOf('$'),
      },
    ],
    change: ([name, id]) => ({ commands: [['XGROUP', 'CREATE', key, name, id]] }),
  },
})

/** @param {Uint8Array} key @param {Uint8Array} group @returns {Source} */
const consumersOf = (key, group) => ({
  what: 'consumers',
  async page(read, { at, size }) {
    /** @type {any[][]} */
    const all = await read(['XINFO', 'CONSUMERS', key, group])
    const end = (at ?? 0) + size
    const rows = all
      .slice(end - size, end)
      .map(described)
      .map(({ name, pending, idle }) => ({
        cells: [name, count(pending), span(idle)],
        actions: [removal('consumer, with its pending entries', ['XGROUP', 'DELCONSUMER', key, group, name])],
      }))
    return { columns: ['Consumer', 'Pending', 'Idle'], rows, next: end < all.length ? end : null }
  },
})

/** @param {Uint8Array} key @param {Uint8Array} group @returns {Source} */
const pendingOf = (key, group) => ({
  what: 'pending entries',
  async page(read, { at, size }) {
    /** @type {[Uint8Array, Uint8Array, number, number][]} */
    const pending = await read(['XPENDING', key, group, at ?? '-', '+', size + 1])
    const rows = pending.slice(0, size).map(([id, consumer, idle, deliveries]) => ({
      cells: [h('code', null, textOf(id)), consumer, idle < 0 ? '' : span(idle), String(deliveries)],
      actions: [
        {
          label: 'Claim',
          fields: [{ label: 'New consumer', isName: true }],
          change: (/** @type {Uint8Array[]} */ [to]) => ({
            commands: [['XCLAIM', key, group, to, 0, id, 'JUSTID']],
          }),
        },
        {
          ...removal('', ['XACK', key, group, id]),
          label: 'Acknowledge',
          question: 'Mark this entry as processed?',
        },
      ],
    }))
    return { columns: ['ID', 'Consumer', 'Idle', 'Deliveries'], rows, next: pending[size]?.[0] ?? null }
  },
})
