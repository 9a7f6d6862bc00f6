// The stages on the site, used as a student would, from a disk without a server. Needs SITE, a folder of `website/build`.

import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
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
const RUNNER = inRepository('course/judge/starters/javascript/run.js')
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
async function enter(page, code) {
  await page.getByRole('textbox', { name: 'database.js' }).click()
  await page.keyboard.press('ControlOrMeta+A')
  await page.keyboard.insertText(code)
}

/** Returns the text of the verdict. @param {Page} page @param {string} code */
async function check(page, code) {
  await enter(page, code)
  await page.keyboard.press('ControlOrMeta+Enter')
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
  assert.match(
    String(execFileSync(process.execPath, [RUNNER, file, '1'], { input })),
    /TypeError.*database\.js:11/,
  )
  quiet()
  await Promise.all([home.close(), close()])
})

/** @param {Page} page */
const codeOf = (page) => page.getByRole('textbox', { name: 'database.js' }).innerText()

/** @param {Page} page @param {number} stage */
const labelOf = (page, stage) =>
  page
    .locator('#stages a')
    .nth(stage - 1)
    .getAttribute('aria-label')

/** Opens a file as version 0.6.0 has saved it. @param {Page} page @param {string} name @param {Record<number, {code: string, passed: boolean}>} stages */
async function openOldFile(page, name, stages) {
  const buffer = Buffer.from(JSON.stringify({ format: 'mydatastore-stages-1', stages }))
  await page.setInputFiles('#file', { name, mimeType: 'application/json', buffer })
  await page.getByText(`Opened ${name}`).waitFor()
}

test('replaced code comes back after a reload, also after several replacements', async () => {
  const { page, quiet, close } = await visit()
  await enter(page, '// of stage 1')
  await page.getByRole('link', { name: 'Stage 2:' }).click()
  await page.getByRole('heading', { name: /^2\. / }).waitFor()
  await enter(page, '// my work')
  for (const source of ['0', '1', '0']) await page.selectOption('#source', source)
  await page.reload()
  assert.match(await codeOf(page), /My database/)
  assert.ok((await page.locator('#source option').allTextContents()).includes('My code that was replaced'))
  await page.selectOption('#source', { label: 'My code that was replaced' })
  assert.equal(await codeOf(page), '// my work')
  quiet()
  await close()
})

test('an older file takes away neither a pass nor code', async () => {
  const { page, quiet, close } = await visit()
  page.on('dialog', (dialog) => dialog.accept())
  assert.match(await check(page, SOLUTION), /^Passed/)
  await openOldFile(page, 'same.json', { 1: { code: SOLUTION, passed: false } })
  assert.equal(await labelOf(page, 1), 'Stage 1: One copy (passed)')
  await enter(page, '// newer')
  await openOldFile(page, 'older.json', { 1: { code: '// older', passed: false } })
  assert.equal(await codeOf(page), '// older')
  await page.selectOption('#source', { label: 'My code that was replaced' })
  assert.equal(await codeOf(page), '// newer')
  await page.selectOption('#source', { label: 'My code that passed' })
  assert.equal(await labelOf(page, 1), 'Stage 1: One copy (passed)')
  quiet()
  await close()
})

test('work that version 0.6.0 has stored or saved opens with its passes', async () => {
  const { page, quiet, close } = await visit()
  await page.evaluate(() =>
    localStorage.setItem('mydatastore-stages-1/1', '{"code":"// stored","passed":true}'),
  )
  await page.reload()
  assert.equal(await codeOf(page), '// stored')
  await openOldFile(page, 'saved.json', { 2: { code: '// saved', passed: true } })
  for (const stage of [1, 2]) assert.match((await labelOf(page, stage)) ?? '', /\(passed/)
  await page.selectOption('#source', '2')
  assert.equal(await codeOf(page), '// saved')
  quiet()
  await close()
})

test('a pass belongs to the code that was judged', async () => {
  const { page, quiet, close } = await visit()
  const notice = page.getByText('This verdict is about earlier code')
  await enter(page, SOLUTION)
  // In one task of the page, so that the edit comes before the verdict.
  await page.evaluate(() => {
    document.getElementById('check')?.click()
    const clipboardData = new DataTransfer()
    clipboardData.setData('text/plain', 'not judged')
    document.querySelector('.cm-content')?.dispatchEvent(new ClipboardEvent('paste', { clipboardData }))
  })
  await page.locator('.result.passed').waitFor()
  assert.match((await labelOf(page, 1)) ?? '', /passed earlier/)
  assert.ok(await notice.isVisible())
  assert.deepEqual(await barriers(page), [])
  await page.selectOption('#source', { label: 'My code that passed' })
  assert.deepEqual([await labelOf(page, 1), await notice.isVisible()], ['Stage 1: One copy (passed)', false])
  await page.keyboard.type(' ')
  await notice.waitFor()
  assert.match((await labelOf(page, 1)) ?? '', /passed earlier/)
  quiet(/stages\.css|preload assets/)
  await close()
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

test('a real timer fails with its line, and names the call to use', async () => {
  const { page, close } = await visit()
  for (const name of ['setTimeout', 'setInterval']) {
    const verdict = await check(page, afterPut(`return ${name}(() => ctx.reply(id, { type: 'written' }), 5)`))
    assert.match(verdict, new RegExp(`${name} .*ctx\\.setTimer.*Go to line ${LINE_OF_PUT}$`, 's'))
  }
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

test('output is listed or counted, also that of loading', async () => {
  const { page, quiet, close } = await visit()
  const printing = (/** @type {number} */ count) =>
    `console.log('loaded', [1])\n${afterPut(`for (let i = 1; i <= ${count}; i++) console.log('line', i); throw 'enough'`)}`
  const output = (/** @type {RegExp} */ title) =>
    page.locator('#verdict details').filter({ has: page.locator('summary', { hasText: title }) })
  await check(page, printing(300))
  assert.match(await page.locator('#verdict').innerText(), /printed \(the last 200 of 300 lines\)/)
  assert.match((await output(/300 lines/).textContent()) ?? '', /line 300$/)
  assert.equal(
    await output(/while it loaded/)
      .locator('pre')
      .textContent(),
    'loaded [1]',
  )
  await check(page, printing(21_000))
  assert.match((await output(/the last 200 of 21\D?000/).textContent()) ?? '', /line 21000$/)
  assert.equal(await page.getByText('the recording ends here').count(), 0)
  await check(page, "for (let i = 0; i < 250; i++) console.log(i); throw 'early'")
  assert.match(await page.locator('#verdict').innerText(), /loaded \(the first 200 of 250 lines\)/)
  quiet()
  await close()
})

test('code that prints a lot gets the verdict of code that does not', async () => {
  const ticking = (/** @type {number} */ lines) => `export default class {
    constructor(ctx) { ctx.setTimer(0, 1) }
    onRequest() {}
    onTimer(ctx, tick) {
      for (let i = 0; i < ${lines}; i++) console.log(i)
      if (tick === 20) throw 'enough'
      ctx.setTimer(0, tick + 1)
    }
  }`
  const { page, close } = await visit()
  const verdict = await check(page, ticking(0))
  assert.match(verdict, /enough/)
  assert.equal(await check(page, ticking(10_000)), verdict)
  await close()
})

test('in Node.js, what the code prints while it loads goes to standard error', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'mydatastore-stages-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const file = join(folder, 'database.mjs')
  writeFileSync(file, `console.log('loaded')\n${STARTER}`)
  const input = '{"event":"start","node":1,"log":[]}\n'
  const { stdout, stderr } = spawnSync(process.execPath, [RUNNER, file], { input, encoding: 'utf8' })
  assert.deepEqual([stdout, stderr], ['[]\n', 'loaded\n'])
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
