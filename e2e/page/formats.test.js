// The pure parts of the screens for keys: bytes as text and back, the console's lines, and the tree.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hash } from '../../crates/http/page/js/data/collections.js'
import {
  editable,
  escaped,
  hexDump,
  indented,
  milliseconds,
  unescaped,
} from '../../crates/http/page/js/data/formats.js'
import { linesOf, split } from '../../crates/http/page/js/data/line.js'
import { Outline } from '../../crates/http/page/js/data/outline.js'
import { sorted, Tally } from '../../crates/http/page/js/data/tree.js'
import { bytesOf, textOf } from '../../crates/http/page/js/value.js'

test('any bytes survive editing', () => {
  const all = Uint8Array.from({ length: 256 }, (_, byte) => byte)
  const texts = ['', 'Łódź 🎉', '\\x41\\', 'a\r\nb', '\ufeffa\u202e'].map(bytesOf)
  for (const bytes of [all, all.subarray(0, 128), ...texts])
    assert.deepEqual(unescaped(escaped(bytes)), bytes)
  assert.deepEqual(texts.map(editable), ['', 'Łódź 🎉', '\\x41\\', null, null])
  for (const wrong of ['\\x4', '\\q', 'a\\']) assert.throws(() => unescaped(wrong), /not an escape/)
  assert.equal(hexDump(Uint8Array.of(65, 0, 255), 2), '00000  41 00  A.\n00002  ff     .')
})

test('an outline finds each value of a document as it is written', () => {
  const text = String.raw`{"2":18446744073709551615,"1":[1.0,{},[[]],"],\\"],"\":{":null,"":""}`
  const outline = new Outline(text)
  /** @param {import('../../crates/http/page/js/data/outline.js').Child} value @returns {unknown} */
  function read(value) {
    const length = outline.length(value)
    const content = length
      ? [length, ...Array.from(outline.children(value), read)]
      : text.slice(value.start, value.end)
    return value.name ? [JSON.parse(text.slice(value.name.start, value.name.end)), content] : content
  }
  assert.deepEqual(read(outline.root), [
    4,
    ['2', '18446744073709551615'],
    ['1', [4, '1.0', '{}', [1, '[]'], '"],\\\\"']],
    ['":{', 'null'],
    ['', '""'],
  ])
})

test('JSON is indented, and nothing but its white space changes', () => {
  const ordinary = { a: [1, {}, []], 'b", {': 'c:\\ ]', d: { e: null } }
  assert.equal(indented(` ${JSON.stringify(ordinary, null, 1)}`), JSON.stringify(ordinary, null, 2))
  assert.equal(indented('{"2":1.0,"1":9007199254740993}'), '{\n  "2": 1.0,\n  "1": 9007199254740993\n}')
  for (const other of ['12', '"a"', '{a}', '[1,']) assert.equal(indented(other), null)
})

test('a TTL has a unit, or is in seconds', () => {
  assert.deepEqual(['90', '500ms', '1.5 h', '7d'].map(milliseconds), [90e3, 500, 5400e3, 604800e3])
  for (const wrong of ['', '0', '-1', '1w', '1e9', '9'.repeat(20)]) assert.throws(() => milliseconds(wrong))
})

test('lines are split and replies shown as in redis-cli', () => {
  const words = (/** @type {string} */ line) => split(line).map((word) => textOf(word))
  assert.deepEqual(words(` set  "a \\"b\\"\\x41" 'c\\n\\'' "" {"k":1} `), [
    'set',
    'a "b"A',
    "c\\n'",
    '',
    '{"k":1}',
  ])
  for (const wrong of ['get "a', 'get "a"b', "get 'a"]) assert.throws(() => split(wrong), /quote/)
  assert.deepEqual(linesOf([Uint8Array.of(34, 255), [1, null], [], { status: 'OK' }]), [
    '1) "\\"\\xff"',
    '2) 1) (integer) 1',
    '   2) (nil)',
    '3) (empty array)',
    '4) OK',
  ])
})

test('the responses of the tree add up, and a folder of one key is that key', () => {
  const listed = (/** @type {string} */ key) => ({ key, type: 'string', value_bytes: 1 })
  const totals = (/** @type {number} */ keys) => ({ keys, value_bytes: keys, expiring: 0 })
  const folder = (/** @type {string} */ key) => ({ ...totals(1), first: listed(key) })
  const tally = new Tally()
  tally.take({ total: totals(5), folders: { 'c:': folder('c:1') }, records: [listed('a10')], next: '1' })
  tally.take({
    total: totals(3),
    folders: { 'c:': folder('c:2'), 'b:': folder('b:1') },
    records: [listed('a9')],
    next: null,
  })
  const names = sorted(tally.items(), 'name').map((item) => `${item.key}=${item.value_bytes}`)
  assert.deepEqual([names, tally.unlisted], [['c:=2', 'a9=1', 'a10=1', 'b:1=1'], 3])
})

test('an edited field keeps its TTL, unless the TTL is changed too', async () => {
  const read = async (/** @type {any[]} */ [name]) =>
    name === 'HPTTL' ? [59_500] : [bytesOf('0'), ['f', 'old'].map(bytesOf)]
  const { rows } = await hash(bytesOf('k')).page(read, { at: null, find: '', isReversed: false, size: 50 })
  const [edit] = rows[0].actions
  const written = (/** @type {string} */ ttl) =>
    edit
      .change(['new', ttl].map(bytesOf))
      .commands[0].map((word) => (word instanceof Uint8Array ? textOf(word) : word))
      .join(' ')
  assert.deepEqual(edit.fields?.[1].value, bytesOf('60s'))
  assert.deepEqual(['60s', '2m', ''].map(written), [
    'HSETEX k KEEPTTL FIELDS 1 f new',
    'HSETEX k PX 120000 FIELDS 1 f new',
    'HSET k f new',
  ])
})
