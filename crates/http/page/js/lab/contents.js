// The table of contents: each chapter, with those of its experiments that open here.

import { command, h } from '../dom.js'
import { address } from './experiments.js'
import { finished } from './guide.js'

/** @typedef {import('./course.js').Course} Course */

/** What the course has besides its chapters: screen, title, description. */
const OTHERS = [
  ['learn/build-your-own', 'Build your own', 'Write a whole database in eleven stages, judged under faults.'],
  ['learn/exercises', 'Exercises', 'Write a piece of the database yourself. Its own tests judge it.'],
  ['puzzles', 'Puzzles', 'One line of the code is wrong. Find the faults that expose it.'],
  ['learn/book', 'Index of the book', 'From a topic of DDIA to its chapter and its experiments.'],
  ['charts', 'Charts', 'Latency, staleness and availability, measured in the simulator.'],
  ['free', 'Sandbox', 'Choose a seed and quorums and inject your own faults, or open a recorded run.'],
]

/** @param {Course} course @returns {import('../main.js').Screen} */
export const contents = (course) => ({
  root: course.part('div', { class: 'contents' }, () => listing(course)),
})

/** @param {Course} course @returns {import('../dom.js').Child} */
function listing(course) {
  const absent = course.experiments.filter(({ id }) => !course.opens(id)).length
  return [
    h('h1', null, 'A course on distributed databases'),
    h(
      'p',
      { class: 'why' },
      'Most experiments run the real code of this database on simulated machines. You predict the outcome, inject a fault, and follow each message. ',
      'The DDIA numbers are chapters in the two editions of Designing Data-Intensive Applications. To type the chapters’ commands, ',
      h('a', { href: '#/lab/learn/README/set-up' }, 'set up a lab'),
      '.',
    ),
    course.host !== 'lab' &&
      h(
        'p',
        null,
        course.host === 'site'
          ? 'The runs on this site are recordings. To inject faults of your own, start a lab and open its page: '
          : `The other ${absent} experiments need a lab. Start one on your own machine, and open its page: `,
        command('mydatastore lab'),
      ),
    h(
      'ol',
      { class: 'chapters' },
      course.chapters.map((one) => chapter(course, one)),
    ),
    h(
      'ul',
      { class: 'others' },
      OTHERS.filter(([to]) => course.opens(to.split('/')[0])).map(([to, title, what]) =>
        h('li', null, h('a', { href: `#/lab/${to}` }, h('h2', null, title), h('p', null, what))),
      ),
    ),
  ]
}

/** @param {Course} course @param {import('./course.js').Chapter} chapter */
function chapter(course, { number, name, title, terms, first, second }) {
  const done = finished()
  const offered = course.experimentsOf(name).filter(({ id }) => course.opens(id))
  const row = (/** @type {import('./experiments.js').Experiment} */ e) =>
    h(
      'li',
      null,
      h(
        'a',
        { href: address(e), title: e.question.replace(/\{\w+\}/g, '…') },
        h('span', { class: 'number' }, course.number(e)),
        h(
          'span',
          null,
          e.title,
          done.includes(e.id) && h('span', { class: 'finished', role: 'img', 'aria-label': 'done' }, ' ✓'),
        ),
      ),
    )
  return h(
    'li',
    null,
    h('h2', null, h('a', { href: `#/lab/learn/${name}` }, h('span', { class: 'number' }, number), title)),
    h('p', null, terms),
    h('small', null, `DDIA 1st: ${first} · 2nd: ${second}`),
    offered.length > 0 && h('ol', { class: 'experiments' }, offered.map(row)),
  )
}
