// All experiments, each by the question that it answers.

import { h } from '../dom.js'
import { address, BOOK } from './experiments.js'
import { finished } from './guide.js'

/** @param {import('./experiments.js').Experiment[]} all */
export function contents(all) {
  const done = finished()
  const more = (/** @type {string} */ to, /** @type {string} */ title, /** @type {string} */ what) =>
    h('li', null, h('a', { href: to }, h('h2', null, title), h('p', null, what)))
  return {
    root: h(
      'div',
      { class: 'contents' },
      h('h1', null, 'Replication experiments'),
      h(
        'p',
        { class: 'why' },
        `Most experiments run the real code of this database on simulated machines. You predict the outcome, inject a fault, and follow each message. Chapter numbers refer to ${BOOK}.`,
      ),
      h(
        'ol',
        { class: 'experiments' },
        all.map((e, i) =>
          h(
            'li',
            { class: done.includes(e.id) ? 'done' : '' },
            h(
              'a',
              { href: address(e) },
              h(
                'span',
                { class: 'number' },
                done.includes(e.id) ? '✓' : String(i + 1),
                done.includes(e.id) && h('span', { class: 'heard' }, `${i + 1}, done`),
              ),
              h('h2', null, e.title),
              h('p', null, e.question.replace(/\{\w+\}/g, '…')),
              h('small', null, `Chapter ${e.chapter}`),
            ),
          ),
        ),
      ),
      h(
        'ul',
        { class: 'others' },
        more(
          '#/lab/free',
          'Sandbox',
          'Choose a seed and quorums and inject your own faults, or open a recorded simulator run.',
        ),
      ),
    ),
  }
}
