// What the page makes of a node's assessment, and what it adds to it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { changing, findings } from '../../crates/http/page/js/health.js'
import { History, model } from '../../crates/http/page/js/model.js'
import { proof } from '../../crates/http/page/js/proof.js'
import { cluster, STATES } from './clusters.js'

/** @typedef {import('./clusters.js').Wanted} Wanted */

/** As the page has it after so many seconds. @param {Wanted} wanted @param {number} [seconds] */
function seen(wanted, seconds = 6, history = new History()) {
  for (let s = 0; ; s++) {
    const now = model(cluster(wanted, s), history)
    if (s >= seconds) return now
  }
}

/** A made-up name without what makes it hard to type. @param {string} text */
const typed = (text) => text.replaceAll('\u202f', ' ').replaceAll('\u00a0', ' ')

/** The whole finding as lines: level and title, why, and each advice. @param {import('../../crates/http/page/js/health.js').Finding} finding */
const told = ({ level, title, why, todo }) =>
  [
    `${level}: ${title}`,
    why,
    ...todo.map(({ text, command }) => `- ${text}${command ? ` $ ${command}` : ''}`),
  ].map(typed)

test('findings are shown as the node has written them', () => {
  assert.deepEqual(told(findings(seen(STATES.clock))[0]).slice(0, 1), [
    'stop: node-3 is not serving requests.',
  ])
  assert.deepEqual(
    findings(seen(STATES.behind)).map((one) => one.level),
    ['well', 'note'],
  )
})

test('without an assessment nothing is well, and no node may be restarted', () => {
  const now = seen({ all: (document) => delete document.health })
  assert.equal(findings(now)[0].title, 'Health is unknown.')
  assert.ok(now.nodes.every((node) => !node.ready && !node.restart))
})

test('two nodes of one name are not mistaken for each other', () => {
  const now = seen(STATES.emptied)
  assert.deepEqual(
    now.nodes
      .slice(2)
      .map((node) => [node.label, node.here, node.restart?.answer, node.did.reads.perSecond > 0]),
    [
      ['node-3 (000000)', false, 'down', false],
      ['node-3 (ab0000)', true, 'yes', true],
    ],
  )
  assert.ok(now.partitions.every((one) => one.alive === 2 && one.state === 'thin'))
})

test('slow writes are seen at first sight, and take the place of "all is well"', () => {
  assert.deepEqual(findings(seen(STATES.slow)).map(told), [
    [
      'watch: Writes are slow.',
      'The median latency of writes is 420 ms.',
      '- Find the node with the highest latency in the table below: its disk or CPU is overloaded. To profile its CPU: $ mydatastore profile',
    ],
  ])
})

test('the gravest comes first', () => {
  /** @type {Wanted} */
  const both = {
    findings: STATES.disk.findings,
    each: (node, name) => {
      STATES.slow.each?.(node, name)
      STATES.disk.each?.(node, name)
    },
  }
  assert.deepEqual(
    findings(seen(both)).map((one) => one.level),
    ['stop', 'watch'],
  )
  assert.match(findings(seen(both))[0].title, /^node-2 is not serving requests/)
})

test('requests that became slow are told from those that always were', () => {
  const history = new History()
  const at = (/** @type {number} */ ms) => ({
    each: (/** @type {any} */ node) => {
      node.times.get.p50_us = ms * 1000
    },
  })
  for (let s = 0; s < 30; s++) model(cluster(at(2), s), history)
  let now = model(cluster(at(40), 30), history)
  for (let s = 31; s < 36; s++) now = model(cluster(at(40), s), history)
  assert.equal(typed(findings(now)[0].why), 'The median latency of reads is 40 ms, up from 2.0 ms.')
  assert.equal(findings(seen(at(40), 40))[0].level, 'well')
})

test('requests that fail without a lost quorum are told, with their reason', () => {
  const overloaded = (/** @type {number} */ s) =>
    cluster(
      {
        each: (node) => {
          node.status.numbers['requests operation=put outcome=overloaded'] = s * 10
        },
      },
      s,
    )
  const history = new History()
  let now = model(overloaded(0), history)
  for (let s = 1; s < 8; s++) now = model(overloaded(s), history)
  assert.deepEqual(told(findings(now)[0]).slice(0, 2), [
    'watch: Some requests are failing.',
    'About 50 per second. A node is overloaded. Add nodes, or send fewer concurrent requests.',
  ])
})

test('a change of the ring as a sentence', () => {
  assert.equal(changing('join a, join b, leave c d'), 'a joins, b joins and c d leaves.')
  assert.equal(
    changing('weigh node-1 50, n 5 r 3 w 3'),
    'the weight of node-1 becomes 50 and N, R and W become 5, 3 and 3.',
  )
  assert.equal(changing('join a, remove a, remove b'), 'a gets its lost data back and b is removed.')
  assert.equal(changing(''), '')
})

test('how far replicas are proved equal', () => {
  assert.equal(proof(seen(STATES.well))?.words, 'All replicas are verified equal up to epoch 810.')
  assert.match(
    typed(proof(seen(STATES.away))?.words ?? ''),
    /^Epoch 810 was closed 72 s ago, and its verification is waiting for riga-1\. /,
  )
  assert.equal(proof(seen(STATES.unborn)), null)
})
