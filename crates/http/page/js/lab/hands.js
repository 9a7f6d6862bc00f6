// What one can do with a node: a small panel beside it in the picture.

import { h, span } from '../dom.js'

/**
 * @typedef {import('./state.js').State} State
 * @typedef {(what: string, ...args: (string | number)[]) => void} Do
 */

const WORDS = ['milk', 'bread', 'eggs', 'tea', 'salt', 'rice']

/** So much longer does a slow disk take, and so wrong is a wrong clock, milliseconds. */
const SLOW_MS = 50
const CLOCKS_MS = [-200, 10_000]

/** @param {Do} act @param {() => void} closed */
export function hands(act, closed) {
  const root = h('div', { class: 'hands', popover: 'auto', role: 'dialog' })
  let word = 0
  root.addEventListener('toggle', (event) => {
    if (/** @type {any} */ (event).newState === 'closed') closed()
  })

  const button = (
    /** @type {string} */ text,
    /** @type {string} */ what,
    /** @type {(string | number)[]} */ ...args
  ) =>
    h(
      'button',
      {
        type: 'button',
        onclick: () => {
          root.hidePopover()
          act(what, ...args)
        },
      },
      text,
    )
  const row = (/** @type {string} */ title, /** @type {any[]} */ ...buttons) =>
    h('div', { class: 'acts', role: 'group', 'aria-label': title }, h('span', null, title), ...buttons)

  /** @param {State} state @param {number} id @param {string} key @param {Element} beside */
  function open(state, id, key, beside) {
    const node = state.node(id),
      others = state.nodes.filter((o) => o.id && o.id !== id && o.is !== 'absent')
    const value = h('input', {
      value: WORDS[word % WORDS.length],
      maxlength: 40,
      'aria-label': 'Value',
      size: 6,
    })
    const put = (/** @type {string} */ what) => () => {
      word++
      root.hidePopover()
      act(what, id, key, value.value)
    }
    const up = node.is === 'up'
    root.setAttribute('aria-label', `Node ${id}`)
    root.replaceChildren(
      h('h2', null, `Node ${id}`),
      row(
        'Request',
        value,
        h('button', { type: 'button', onclick: put('put') }, 'Write'),
        button('Read', 'get', id, key),
        button('Delete', 'delete', id, key),
      ),
      row(
        state.cluster.db === undefined ? 'Paxos' : 'Atomic',
        button('Increment', 'incr', id, key),
        h('button', { type: 'button', onclick: put('add') }, 'Write if absent'),
      ),
      row(
        'Fault',
        node.is === 'down' ? button('Start', 'start', id) : button('Kill', 'kill', id),
        node.is === 'paused' ? button('Resume', 'thaw', id) : up && button('Freeze', 'freeze', id),
        node.slow > 0 ? button('Restore disk', 'disk', id, 0) : button('Slow disk', 'disk', id, SLOW_MS),
      ),
      row(
        'Clock',
        node.offset
          ? button('Correct', 'clock', id, 0)
          : CLOCKS_MS.map((ms) => button(`${ms < 0 ? '−' : '+'}${span(Math.abs(ms))}`, 'clock', id, ms)),
      ),
      row(
        'Link to',
        others.map((o) => {
          const cut = state.cuts.has(`${Math.min(id, o.id)}-${Math.max(id, o.id)}`)
          const one = button(String(o.id), cut ? 'mend' : 'cut', id, o.id)
          one.setAttribute('aria-pressed', String(!cut))
          one.setAttribute('aria-label', `${cut ? 'Restore' : 'Cut'} the link to node ${o.id}`)
          return one
        }),
      ),
    )
    root.showPopover()
    const at = beside.getBoundingClientRect(),
      mine = root.getBoundingClientRect()
    const right = at.right + 12 + mine.width < innerWidth
    root.style.left = `${Math.max(8, right ? at.right + 12 : at.left - mine.width - 12)}px`
    root.style.top = `${Math.max(8, Math.min(innerHeight - mine.height - 8, at.top - 20))}px`
    root.querySelector('button')?.focus({ preventScroll: true })
  }
  return { root, open }
}
