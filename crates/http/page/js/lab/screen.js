// The frame around the two experiments that are drawn, not run: their title, question, and where to read on.

import { h } from '../dom.js'
import { address, reading } from './experiments.js'

/** @typedef {import('./experiments.js').Experiment} Experiment */

/** @param {Experiment[]} all @param {string} id @param {...any} children */
export function page(all, id, ...children) {
  const e = /** @type {Experiment} */ (all.find((one) => one.id === id))
  const next = all[(all.indexOf(e) + 1) % all.length]
  return h(
    'div',
    { class: 'page' },
    h(
      'p',
      { class: 'chapter' },
      h('a', { href: '#/lab' }, 'Experiments'),
      ` · ${all.indexOf(e) + 1} of ${all.length}`,
    ),
    h('h1', null, e.title),
    h('p', { class: 'intro' }, e.given, ' ', h('strong', null, e.question)),
    ...children,
    h('p', { class: 'intro' }, e.learnt),
    h('p', { class: 'chapter' }, `${reading(e)} `, h('a', { href: address(next) }, `Next: ${next.title}`)),
  )
}
