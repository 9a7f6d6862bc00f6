// The end of each node's Raft log at one moment: a row for each node, a column for each index.

import { h, part } from '../dom.js'

/** @typedef {import('./state.js').Peer} Peer @typedef {import('./state.js').Entry} Entry */

/** So many indices are shown, up to the highest that any node has. */
const COLUMNS = 4
/** Terms take turns in so many colours. */
const COLOURS = 2

/** @returns {import('./boards.js').Board} */
export function logs() {
  const { root, say } = part('section', { class: 'board logs', 'aria-label': 'The Raft log of each node' })
  return {
    root,
    show() {},
    draw(state) {
      const nodes = state.nodes.slice(1)
      say(
        nodes.map(({ log }) => log),
        () => table(nodes),
      )
    },
  }
}

/** @param {Peer[]} nodes */
function table(nodes) {
  const known = nodes.flatMap(({ log }) => Object.keys(log).map(Number))
  if (known.length === 0) return null
  const first = Math.max(Math.min(...known), Math.max(...known) - COLUMNS + 1)
  const indices = Array.from({ length: COLUMNS }, (_, column) => first + column)
  const heads = ['index', ...indices].map((head) => h('th', { scope: 'col' }, head))
  const row = (/** @type {Peer} */ { id, log }) => {
    const cells = indices.map((index) => cell(log[index]))
    return h('tr', null, h('th', { scope: 'row' }, `node ${id}`), cells)
  }
  return h(
    'table',
    null,
    h('caption', null, 'Term and command. Dashed: not known to be committed.'),
    h('thead', null, h('tr', null, heads)),
    h('tbody', null, nodes.map(row)),
  )
}

/** @param {Entry | undefined} entry */
function cell(entry) {
  if (!entry) return h('td')
  const { term, command, is } = entry
  return h(
    'td',
    { class: `${is} term${term % COLOURS}`, title: `Term ${term}, ${command ?? 'empty'}, ${is}` },
    h('b', null, term),
    ` ${command?.replace(/^begin /, '') ?? 'empty'}`,
  )
}
