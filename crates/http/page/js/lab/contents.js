// All experiments, each by the question that it answers.

import { command, h, part } from '../dom.js'
import { address, BOOK } from './experiments.js'
import { finished } from './guide.js'

/** Experiments that need no simulator. */
const DRAWN = ['merkle', 'rings']

/** @param {import('./experiments.js').Experiment[]} all @returns {import('../main.js').Screen} */
export function contents(all) {
  const { root, say } = part('div', { class: 'contents' })
  const show = (/** @type {boolean} */ simulates) => say(simulates, () => listing(all, simulates))
  show(false)
  return { root, update: ({ simulator, may }) => show(simulator && may.administer) }
}

/** @param {import('./experiments.js').Experiment[]} all @param {boolean} simulates @returns {import('../dom.js').Child} */
function listing(all, simulates) {
  const offered = all.filter(({ id }) => simulates || DRAWN.includes(id))
  const done = finished()
  const more = (/** @type {string} */ to, /** @type {string} */ title, /** @type {string} */ what) =>
    h('li', null, h('a', { href: to }, h('h2', null, title), h('p', null, what)))
  return [
    h('h1', null, 'Replication experiments'),
    h(
      'p',
      { class: 'why' },
      `Most experiments run the real code of this database on simulated machines. You predict the outcome, inject a fault, and follow each message. Chapter numbers refer to ${BOOK}.`,
    ),
    h(
      'ol',
      { class: 'experiments' },
      all.map(
        (e, i) =>
          offered.includes(e) &&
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
    !simulates &&
      h(
        'p',
        null,
        `The other ${all.length - offered.length} experiments need a lab. Start one on your own machine, and open its page: `,
        command('mydatastore lab'),
      ),
    simulates &&
      h(
        'ul',
        { class: 'others' },
        more(
          '#/lab/free',
          'Sandbox',
          'Choose a seed and quorums and inject your own faults, or open a recorded simulator run.',
        ),
      ),
  ]
}
