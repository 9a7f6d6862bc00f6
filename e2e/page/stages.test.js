// The stages on the site, used as a student would, from a disk without a server. Needs SITE, a folder of `website/build`.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { Course } from '../../crates/http/page/js/lab/course.js'
import { barriers, launch, open, overflow } from './browser.js'

/** @import { Page } from './browser.js' */

/** No test is about speed, and the machine may be busy. */
const PATIENCE_MS = 300_000
const SITE = process.env.SITE ?? 'target/site'

const inRepository = (path = '') => fileURLToPath(new URL(`../../${path}`, import.meta.url))
const read = (path = '') => readFileSync(inRepository(path), 'utf8')
const STARTER = read('course/judge/starters/javascript/database.js')
const PUT = 'this.values.set(request.key, request.value)'
const LINE_OF_PUT = STARTER.split(PUT)[0].split('\n').length
const afterPut = (code = '') => STARTER.replace(PUT, `${PUT}; ${code}`)
const SOLUTION = afterPut('ctx.append(request); ctx.sync()').replace(
  'new Map()',
  // Loops of each shape have to keep their meaning when the page guards them.
  'new Map(); puts: for (const put of log) for (;;) do { this.values.set(put.key, put.value); continue puts } while (true)',
)

/** @type {import('playwright-core').Browser} */
let browser
before(async () => {
  browser = await launch()
})
after(() => browser?.close())

async function visit() {
  const tab = await open(browser, 'about:blank', {
    viewport: { width: 1366, height: 768 },
    reducedMotion: 'reduce',
  })
  tab.page.setDefaultTimeout(PATIENCE_MS)
  await tab.page.goto(pathToFileURL(join(SITE, 'stages/index.html')).href)
  return tab
}

/** @param {Page} page @param {string} code */
async function start(page, code) {
  await page.getByRole('textbox', { name: 'database.js' }).click()
  await page.keyboard.press('ControlOrMeta+A')
  await page.keyboard.insertText(code)
  await page.keyboard.press('ControlOrMeta+Enter')
}

/** Returns the text of the verdict. @param {Page} page @param {string} code */
async function check(page, code) {
  await start(page, code)
  return page.locator('.result.passed, .result.failed').innerText()
}

test('the starter fails with the run of the native judge, which is drawn', async () => {
  const { page, quiet, close } = await visit()
  assert.deepEqual(await barriers(page), [])
  const verdict = await check(page, STARTER)
  const manual = read('docs/learn/build-your-own.md')
  assert.ok(manual.includes(`Not linearizable: ${verdict.split('\n').at(-1)}\n`), verdict)
  const times = await page.locator('.bars .culprit').getAttribute('title')
  assert.ok(manual.includes(`${parseFloat(times ?? '').toFixed(1)} to`))
  assert.ok(await page.locator('.spacetime').isVisible())
  assert.deepEqual(await barriers(page), [])
  // The player has keys of its own.
  await page.keyboard.type('// a b')
  await page.getByText('// a b').waitFor()
  await page.setViewportSize({ width: 360, height: 740 })
  assert.equal(await overflow(page), 0)
  // The check of accessibility tries to fetch the style sheet.
  quiet(/stages\.css|preload assets/)
  await close()
})

/** Runs in the page. Returns the pairs of visible texts in the drawing that cover each other. */
function overlappingLabels() {
  const labels = [...document.querySelectorAll('.failure svg text')]
    .filter((text) => text.checkVisibility({ opacityProperty: true }))
    .map((text) => ({ words: text.textContent, box: text.getBoundingClientRect() }))
    .filter(({ box }) => box.width > 0)
  /** @param {DOMRect} a @param {DOMRect} b */
  const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom
  return labels.flatMap((label, place) =>
    labels
      .slice(0, place)
      .filter((other) => overlap(label.box, other.box))
      .map((other) => [label.words, other.words]),
  )
}

test('a crowded run fills the timeline, and no label covers another', async () => {
  const chatter = `export default class {
    heard = 0
    onRequest() {}
    constructor(ctx) { for (const peer of ctx.peers) ctx.send(peer, { type: 'greeting' }) }
    onMessage(ctx) { if (++this.heard === ctx.peers.length) throw 'enough' }
  }`
  const { page, close } = await visit()
  for (const stage of [4, 9, 10]) {
    await page.goto(new URL(`?stage=${stage}`, page.url()).href)
    assert.match(await check(page, chatter), /enough/)
    const timeline = await page.locator('.spacetime').boundingBox()
    const hand = await page.locator('.spacetime .hand').boundingBox()
    assert.ok(timeline && hand && hand.x - timeline.x > 0.8 * timeline.width)
    assert.ok((await page.locator('.token text').count()) > 0)
    for (let step = 0; step < 5; step++) {
      assert.deepEqual(await page.evaluate(overlappingLabels), [])
      await page.getByRole('button', { name: 'Previous event' }).click()
    }
  }
  await close()
})

test('a pass survives a reload, and a file takes it to another browser and to a teacher', async () => {
  const home = await visit()
  assert.match(await check(home.page, SOLUTION), /^Passed/)
  await home.page.reload()
  const download = home.page.waitForEvent('download')
  await home.page.getByRole('button', { name: 'Save to file' }).click()
  const file = await (await download).path()

  const { page, quiet, close } = await visit()
  await page.setInputFiles('#file', inRepository('e2e/page/package.json'))
  await page.getByText('this page has not saved it').waitFor()
  await page.setInputFiles('#file', file)
  await page.getByRole('link', { name: 'Stage 1: One copy (passed)' }).waitFor()
  await page.getByRole('link', { name: 'Stage 2:' }).click()
  await page.selectOption('#source', '1')
  await page.getByText('continue puts').waitFor()

  const input = '{"event":"start","node":1,"log":[null]}\n'
  const runner = inRepository('course/judge/starters/javascript/run.js')
  assert.match(
    String(execFileSync(process.execPath, [runner, file, '1'], { input })),
    /TypeError.*database\.js:11/,
  )
  quiet()
  await Promise.all([home.close(), close()])
})

test('broken code gets a message with its line', async () => {
  const { page, close } = await visit()
  for (const [code, kind] of [
    ['let let', 'Syntax error'],
    ['request.no.such', 'Exception'],
    ['ctx.send("1", {})', 'Exception'],
    ['while (true) try {\nfor (let i = 0; i < 3; i++); } catch {}', 'Endless loop'],
  ]) {
    assert.match(await check(page, afterPut(code)), new RegExp(`^${kind}.*Go to line ${LINE_OF_PUT}$`, 's'))
  }
  await page.getByRole('button', { name: 'Go to line' }).click()
  await page.locator('.cm-activeLine').filter({ hasText: 'while (true)' }).waitFor()
  assert.match(await check(page, afterPut('ctx.append(Math.random())')), /^Not deterministic/)
  assert.match(await check(page, 'class Database {}'), /export default class/)
  await close()
})

test('code that hangs outside of a loop is stopped', async () => {
  const { page, close } = await visit()
  assert.match(await check(page, 'await new Promise(() => {})'), /^Endless loop/)
  await close()
})

test('what the code prints, stores and throws stays text', async () => {
  const { page, quiet, close } = await visit()
  const markup = '<img src=x><b>bold</b>'
  const code = `const type = '${markup}'; console.log(type); if (this.values.size > 1) throw type; ctx.append({ type })`
  assert.ok((await check(page, afterPut(code))).includes(markup))
  assert.ok((await page.locator('#verdict pre').textContent())?.includes(markup))
  assert.equal(await page.locator('#verdict :is(img, b)').count(), 0)
  quiet()
  await close()
})

test('each stage has folded hints, and chapters that link back to it', async () => {
  const { page, close } = await visit()
  assert.equal(await page.locator('#stages a').count(), 11)
  for (let stage = 1; stage <= 11; stage++) {
    await page.goto(new URL(`?stage=${stage}`, page.url()).href)
    assert.ok((await page.locator('#goal details:not([open])').count()) >= 2)
    const links = await page.locator('#goal a').all()
    assert.ok(links.length > 0)
    for (const link of links) {
      const chapter = new URL((await link.getAttribute('href')) ?? '', page.url())
      assert.ok(readFileSync(chapter, 'utf8').includes(`build-your-own.html#stage-${stage}-`), chapter.href)
    }
  }
  await close()
})

test('the manual links to no screen that needs a lab', () => {
  const course = new Course(JSON.parse(read('crates/http/page/experiments.json')), [], 'site')
  const pages = readdirSync(SITE, { recursive: true, encoding: 'utf8' }).filter((name) =>
    name.endsWith('.html'),
  )
  const links = pages.flatMap((name) => [
    ...readFileSync(join(SITE, name), 'utf8').matchAll(/course\/index\.html#\/lab\/(\w+)/g),
  ])
  assert.ok(links.length > 20)
  assert.deepEqual(
    links.map(([, screen]) => screen).filter((screen) => !course.opens(screen)),
    [],
  )
})
