// The lab's parts that draw nothing: acts as text, folded time, and what events say about a moment.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { align } from '../../crates/http/page/js/lab/align.js'
import { parse, query, read, write } from '../../crates/http/page/js/lab/acts.js'
import { fits, fill, parts } from '../../crates/http/page/js/lab/experiments.js'
import { label } from '../../crates/http/page/js/lab/flights.js'
import { Folds } from '../../crates/http/page/js/lab/folds.js'
import { calls } from '../../crates/http/page/js/lab/history.js'
import { Moments } from '../../crates/http/page/js/lab/state.js'
import { sentence } from '../../crates/http/page/js/lab/story.js'
import { told } from '../../crates/http/page/js/lab/trace.js'
import { BUCKETS, tree, walk } from '../../crates/http/page/js/lab/tree.js'

/** Numbers that are the same in each run. @param {number} seed */
function* numbers(seed) {
  for (let x = seed; ; x = (x * 48271) % 2147483647) yield x / 2147483647
}

test('acts come back as they were written, whatever their values hold', () => {
  const values = ['milk', '', '.', 'a,b.c', '100 %', 'né\u202e&#=+~', '<img src=x onerror=alert(1)>']
  const acts = values.map((value, i) => ({ at: i + 0.5, what: 'put', args: ['2', value, value] }))
  assert.deepEqual(read(write(acts)), acts)
  const sent = new URL(
    `http://node/v1/simulate?${query({ seed: 1, nodes: 5, n: 3, r: 2, w: 2, acts }, 10.2)}`,
  )
  assert.equal(sent.searchParams.get('until'), '11')
  assert.equal(sent.search.split('&acts=')[1], write(acts))
})

test('what is no act is left out', () => {
  for (const text of ['', 'sing.1', 'kill', 'kill.x', 'kill.', 'put.1.cart', 'get.1.%zz', 'constructor.1'])
    assert.equal(parse(text), null, text)
  assert.deepEqual(read('9e9.kill.1,-1.kill.1,x,7.kill.2,3.join,__proto__'), [
    { at: 3, what: 'join', args: [] },
    { at: 7, what: 'kill', args: ['2'] },
  ])
  assert.deepEqual(read(null), [])
})

test('folded time goes forwards, and back to where it came from', () => {
  const draw = numbers(7)
  for (let run = 0; run < 200; run++) {
    let at = 0
    const moments = [...Array(20)].map(
      () => (at += 10 ** (5 * /** @type {number} */ (draw.next().value) - 2)),
    )
    const folds = new Folds(moments, 1)
    let before = -1
    for (let place = 0; place < folds.place(at) + 5; place += 0.3) {
      const time = folds.time(place)
      assert.ok(time > before, 'time never stands or goes back')
      assert.ok(
        Math.abs(folds.place(time) - place) < 1e-6,
        `${place} leads to ${time} and back to ${folds.place(time)}`,
      )
      before = time
    }
  }
})

test('a silence is shorter than it lasts, and a busy time as long', () => {
  const folds = new Folds([1, 1.5, 2, 10_002], 1)
  assert.equal(folds.place(2), 2)
  assert.ok(folds.place(10_002) < 13)
  assert.deepEqual(folds.between(0, 20_000), [{ from: 2, to: 10_002 }])
})

const cluster = {
  at: 0,
  kind: 'cluster',
  nodes: ['a', 'b', 'c', 'd'],
  n: 3,
  r: 2,
  w: 2,
  leader: 4,
  partitions: 8,
  keys: { cart: { partition: 1, replicas: [3, 1, 2] } },
}
const record = (/** @type {number} */ stamp, /** @type {string | null} */ value) => ({
  stamp,
  by: 1,
  epoch: 1,
  value,
})

test('each moment is the same, from whatever side one comes to it', () => {
  const events = [
    cluster,
    {
      at: 1,
      kind: 'request',
      request: 'q',
      op: 'put',
      key: 'cart',
      value: 'milk',
      by: 4,
      need: 2,
      of: 3,
      replicas: [3, 1, 2],
    },
    { at: 2, kind: 'message', id: 1, from: 4, to: 3, what: 'write', layer: 'data', takes: 2, request: 'q' },
    { at: 3, kind: 'lost', id: 1, from: 4, to: 3, layer: 'data', what: 'write' },
    { at: 5, kind: 'holds', node: 1, key: 'cart', record: record(5, 'milk'), how: 'write' },
    { at: 6, kind: 'holds', node: 3, key: 'cart', record: record(4, 'tea'), how: 'write' },
    { at: 7, kind: 'hint', node: 4, for: 3, key: 'cart', is: 'kept' },
    { at: 8, kind: 'done', request: 'q', op: 'put', outcome: 'ok' },
    { at: 9, kind: 'unheard of', node: 1 },
  ]
  const seen = (/** @type {Moments} */ moments, /** @type {number} */ at) => {
    const state = moments.at(at)
    return structuredClone([
      state.nodes,
      state.flights,
      [...state.requests],
      state.standing('cart').map((one) => one.kind),
    ])
  }
  const moments = new Moments(events)
  const forwards = [...Array(20).keys()].map((i) => seen(moments, i / 2))
  const backwards = [...Array(20).keys()]
    .reverse()
    .map((i) => seen(moments, i / 2))
    .reverse()
  assert.deepEqual(backwards, forwards)
  assert.deepEqual(
    moments
      .at(9)
      .standing('cart')
      .map((one) => one.kind),
    ['older', 'newest', 'none'],
  )
  assert.equal(moments.at(2.5).flights.length, 1)
  assert.equal(moments.at(9).flights.length, 0)
})

test('a text and its patterns are given to the nodes that play them', () => {
  const cast = parts(cluster, 'cart')
  assert.equal(
    fill('from {x} to {a} and {b}, led by {leader}, {unknown}', cast),
    'from 4 to 3 and 1, led by 4, {unknown}',
  )
  const event = { at: 1, kind: 'holds', node: 3, record: record(1, null) }
  assert.ok(fits(event, { kind: 'holds', node: '{a}', 'record.value': null }, cast))
  assert.ok(!fits(event, { kind: 'holds', node: '{b}' }, cast))
  assert.ok(!fits(event, { 'record.value': 'milk' }, cast))
})

test('a walk through two trees finds the buckets that differ, and asks for little', () => {
  const mine = new Map([...Array(500)].map((_, i) => [`key ${i}`, 1]))
  const theirs = new Map(mine).set('key 17', 2)
  const { asked, differ } = walk(tree(mine).levels, tree(theirs).levels)
  assert.equal(differ.at(-1)?.length, 1)
  assert.deepEqual(
    asked.map((level) => level.length),
    [1, 8, 8],
  )
  assert.equal(walk(tree(mine).levels, tree(mine).levels).differ.flat().length, 0)
  assert.equal(
    tree(mine).sizes.reduce((sum, size) => sum + size, 0),
    500,
  )
  assert.equal(tree(mine).levels.at(-1)?.length, BUCKETS)
})

test('clocks are lined up so that no message arrives before it was sent', () => {
  const draw = numbers(3)
  const next = () => /** @type {number} */ (draw.next().value)
  for (let run = 0; run < 100; run++) {
    const wrong = new Map(['a', 'b', 'c', 'd'].map((name) => [name, name === 'a' ? 0 : next() * 1000 - 500]))
    const clock = (/** @type {string} */ name, /** @type {number} */ time) => time + (wrong.get(name) ?? 0)
    const messages = [...wrong.keys()].flatMap((from) =>
      [...wrong.keys()]
        .filter((to) => to !== from && next() < 0.6)
        .map((to) => {
          const sent = next() * 100
          return { from, to, at: clock(from, sent), arrives: clock(to, sent + 0.1 + next()) }
        }),
    )
    const added = align(messages, 'a')
    const right = (/** @type {string} */ name, /** @type {number} */ at) => at + (added.get(name) ?? 0)
    assert.equal(added.get('a'), 0)
    for (const m of messages)
      assert.ok(right(m.to, m.arrives) - right(m.from, m.at) > -1e-9, JSON.stringify(m))
  }
})

test('a real request is told like one of the simulator', () => {
  const same = { request: '7', clock: 'oslo' }
  const replicas = ['riga', 'oslo', 'wien']
  const events = [
    {
      ...same,
      at: 100,
      kind: 'request',
      op: 'put',
      key: 'a%20b',
      value: '%3Cb%3E',
      by: 'oslo',
      need: 2,
      of: 3,
      replicas,
    },
    { ...same, at: 103, kind: 'done', op: 'put', outcome: 'ok' },
  ]
  const [, ...happened] = told({ id: '7', events }, ['riga', 'oslo', 'wien'])
  assert.deepEqual(
    happened.map((event) => [event.at, event.key, sentence(event, '')]),
    [
      [0, 'a b', 'A client writes “<b>” through node 2.'],
      [3, 'a b', 'The client at node 2 receives: OK.'],
    ],
  )
})

test('an acknowledgement is not told as a stored value, and the surplus is counted', () => {
  assert.equal(
    sentence({ at: 1, kind: 'counted', from: 5, got: 3, need: 1, of: 3 }, ''),
    'The acknowledgement from node 5 arrives: 3 of 3, 2 more than needed.',
  )
})

test('the messages of Paxos have their usual names', () => {
  const named = (/** @type {string} */ what) => label(/** @type {any} */ ({ layer: 'data', what }))
  assert.deepEqual(['do it', 'promise?', 'decided', 'over', 'did it'].map(named), [
    'forward',
    'prepare',
    'commit',
    'abort',
    'result',
  ])
})

test('a request that was added by hand does not belong to the client of a step', () => {
  const events = [
    { at: 0, kind: 'request', request: 1, key: 'cart', by: 1 },
    { at: 0, kind: 'request', request: 2, key: 'cart', by: 3 },
    { at: 9, kind: 'done', request: 2 },
    { at: 9, kind: 'impossible', request: 2 },
    { at: 9, kind: 'request', request: 3, key: 'other', by: 1 },
  ]
  const found = calls(events, 'cart', [{ at: 0, client: 'Ann' }])
  assert.deepEqual(
    found.map(({ client, done, isImpossible }) => [client, done?.at, isImpossible]),
    [
      ['Ann', undefined, false],
      ['At 3', 9, true],
    ],
  )
})

test('a joint quorum is told ring by ring', () => {
  const told = (got = 0, next = 0) =>
    sentence(
      { at: 0, kind: 'counted', from: 6, got, need: 2, of: 3, next: { got: next, need: 2, of: 3 } },
      '',
    )
  assert.match(told(1, 1) ?? '', /Neither has a quorum/)
  assert.match(told(1, 2) ?? '', /The current ring has no quorum/)
  assert.match(told(2, 1) ?? '', /The next ring has no quorum/)
  assert.match(told(2, 3) ?? '', /2 of 3 in the current ring, and 3 of 3 in the next. Both have a quorum/)
})
