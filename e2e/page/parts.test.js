// The pure parts below the screens: the stream, bytes as text, and what replicas have.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { about, bytes, count, lines, list, plain, span } from '../../crates/http/page/js/dom.js'
import { merge, ServerEvents } from '../../crates/http/page/js/events.js'
import { judge } from '../../crates/http/page/js/replicas.js'
import { decode, keyText, pathOf, textOf, writtenAt } from '../../crates/http/page/js/value.js'

test('merge patches change, add and remove, as RFC 7396 has it', () => {
  const examples = [
    [{ a: 'b' }, { a: 'c' }, { a: 'c' }],
    [{ a: 'b' }, { b: 'c' }, { a: 'b', b: 'c' }],
    [{ a: 'b' }, { a: null }, {}],
    [{ a: 'b', b: 'c' }, { a: null }, { b: 'c' }],
    [{ a: ['b'] }, { a: 'c' }, { a: 'c' }],
    [{ a: { b: 'c' } }, { a: { b: 'd', c: null } }, { a: { b: 'd' } }],
    [
      ['a', 'b'],
      ['c', 'd'],
      ['c', 'd'],
    ],
    [{ e: null }, { a: 1 }, { e: null, a: 1 }],
    [[1, 2], { a: 'b', c: null }, { a: 'b' }],
    [{}, { a: { bb: { ccc: null } } }, { a: { bb: {} } }],
  ]
  for (const [old, patch, made] of examples) assert.deepEqual(merge(old, patch), made)
})

test('a node called __proto__ is a node', () => {
  const made = merge({}, JSON.parse('{"nodes": {"__proto__": {"here": true}}}'))
  assert.deepEqual(Object.keys(made.nodes), ['__proto__'])
  assert.equal(made.here, undefined)
})

test('events come whole, wherever the bytes are cut', () => {
  const stream = new TextEncoder().encode(
    'event: whole\ndata: {"name":"Łódź"}\n\n: nothing\n\nevent: patch\ndata: {}\n\n',
  )
  const wanted = [
    { event: 'whole', data: '{"name":"Łódź"}' },
    { event: 'patch', data: '{}' },
  ]
  for (let cut = 0; cut <= stream.length; cut++) {
    const events = new ServerEvents()
    assert.deepEqual([...events.take(stream.subarray(0, cut)), ...events.take(stream.subarray(cut))], wanted)
  }
})

test('keys are bytes, and each byte can be told', () => {
  assert.equal(keyText('user%3A1'), 'user:1')
  assert.equal(keyText('%C5%81%C3%B3d%C5%BA'), 'Łódź')
  assert.equal(keyText('a%FFb%00'), 'a\\xffb\\x00')
  assert.equal(keyText('100%'), '100%')
  assert.equal(keyText('evil%E2%80%AEgnp.exe%0A'), 'evil\\u202egnp.exe\\u000a')
  assert.deepEqual([...decode('%zz%41')], [0x25, 0x7a, 0x7a, 0x41])
})

test('a key in a path is one part of it', () => {
  assert.equal(pathOf('a/../b%2Fc?é'), 'a%2F..%2Fb%2Fc%3F%C3%A9')
})

test('the first bytes of a text may end within a character', () => {
  const half = new TextEncoder().encode('aé').subarray(0, 2)
  assert.equal(textOf(half), null)
  assert.equal(textOf(half, true), 'a')
})

test('what cannot be seen is shown by its number', () => {
  assert.equal(plain('a\u200bb\u2066c\u00add\ne'), 'a\\u200bb\\u2066c\\u00add\\u000ae')
  assert.equal(lines('a\tb\nc\r'), 'a\tb\nc\\u000d')
  assert.equal(plain('<b>naïve 日本 👍</b>'), '<b>naïve 日本 👍</b>')
})

test('figures as people say them', () => {
  const said = (/** @type {string} */ text) => text.replaceAll('\u00a0', ' ').replaceAll('\u202f', ' ')
  assert.deepEqual([0.25, 42, 1500, 66e3, 600e3, 9e6, 3e8].map(span).map(said), [
    '0.3 ms',
    '42 ms',
    '1.5 s',
    '66 s',
    '10 min',
    '3 h',
    '3 days',
  ])
  assert.deepEqual([5, 1500, 67.1e6].map(bytes).map(said), ['5 B', '1.5 KiB', '64.0 MiB'])
  assert.deepEqual([7, 1234, 16384].map(about).map(said), ['7', 'about 1 200', 'about 16 000'])
  assert.equal(said(count(1234567)), '1 234 567')
  assert.deepEqual(
    [list(['a']), list(['a', 'b']), list(['a', 'b', 'c'], 'or')],
    ['a', 'a and b', 'a, b or c'],
  )
  assert.equal(
    new Date(writtenAt('6633065da15f0000-df6b4d830c8cfaf7')).toISOString(),
    '2026-12-22T03:16:18.635Z',
  )
})

/** @param {...(string | null)} versions of replicas a, b, c; null: away, '': nothing */
const replicas = (...versions) =>
  versions.map((version, i) => {
    const name = 'abc'[i]
    if (version === null) return { id: name, name, state: /** @type {const} */ ('away') }
    return version
      ? { id: name, name, state: /** @type {const} */ ('value'), version }
      : { id: name, name, state: /** @type {const} */ ('absent') }
  })
/** @param {import('../../crates/http/page/js/replicas.js').Replica[]} found @param {{on: string, for: string}[]} [hints] */
const judged = (found, hints = []) => {
  const { title, why, kinds } = judge({ partition: 1, n: 3, r: 2, epoch: 12, hints, replicas: found })
  return [kinds.join(' '), title, why]
}

test('whether replicas agree, and who mends them', () => {
  assert.deepEqual(judged(replicas('2-a', '2-a', '2-a')), [
    'newest newest newest',
    'All replicas agree.',
    'They have the same version, byte for byte.',
  ])
  assert.deepEqual(judged(replicas('2-a', '1-a', '')), [
    'newest older none',
    'b and c are behind.',
    'A read asks 2 replicas, returns the newest version, and updates the stale ones (read repair). Without a read, anti-entropy for epoch 12 will repair them.',
  ])
  assert.deepEqual(
    judged(replicas('2-a', '1-a', '2-a'), [{ on: 'a', for: 'b' }])[2],
    'A read asks 2 replicas, returns the newest version, and updates the stale ones (read repair). Without a read, hinted handoff from a or anti-entropy for epoch 12 will repair it.',
  )
  assert.deepEqual(judged(replicas('2-a', null, '2-a')), [
    'newest away newest',
    'All reachable replicas agree.',
    'b is unreachable, so its version is unknown.',
  ])
  assert.deepEqual(judged(replicas('', '', '')).slice(1), [
    'There is no such key.',
    'No replica has a record of it.',
  ])
  assert.deepEqual(judged(replicas(null, null, null))[1], 'No replica answers.')
})
