// The static site of `mydatastore course`, on a web server that knows only the commonest file types, below a path.
// Needs BINARY, a `mydatastore`.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { barriers, launch, open, overflow } from './browser.js'
import { deadEnds, hurry } from './course.js'

const BASE = '/~teacher/databases/'
/** @type {Record<string, string>} */
const TYPES = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.json': 'application/json',
  '.svg': 'image/svg+xml',
  '.txt': 'text/plain',
  '.csv': 'text/csv',
}

const dir = mkdtempSync(join(tmpdir(), 'mydatastore-site-'))
const server = createServer((request, response) => {
  const { pathname } = new URL(request.url ?? '/', 'http://localhost')
  const name = pathname.slice(BASE.length) || 'index.html'
  try {
    assert.ok(pathname.startsWith(BASE) && TYPES[extname(name)])
    const body = readFileSync(join(dir, name))
    response.writeHead(200, { 'content-type': TYPES[extname(name)] }).end(body)
  } catch {
    response.writeHead(404).end()
  }
})
/** @type {import('playwright-core').Browser} */
let browser
let site = ''

before(async () => {
  execFileSync(process.env.BINARY ?? 'mydatastore', ['course', dir], { stdio: 'pipe' })
  await new Promise((listening) => server.listen(0, '127.0.0.1', () => listening(null)))
  site = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}${BASE}`
  browser = await launch()
})
after(async () => {
  await browser?.close()
  server.close()
  rmSync(dir, { recursive: true })
})

const visit = (path = '', options = {}) => open(browser, site + path, { reducedMotion: 'reduce', ...options })

test('every link of the site opens, and nothing is asked of a node', async () => {
  const { page, quiet, close } = await visit()
  await page.getByText('runs on this site are recordings').waitFor()
  assert.ok((await page.locator('.experiments a').count()) > 20)
  assert.deepEqual(await barriers(page), [])
  assert.deepEqual(await deadEnds(page), [])
  await page.goto(`${site}#/lab/free`)
  await page.getByText('The simulator is not available here').waitFor()
  quiet()
  await close()
})

test('a recorded experiment is played step by step, and again with other quorums', async () => {
  const { page, quiet, close } = await visit('#/lab/stale?seed=7')
  await page.locator('.story').filter({ hasText: 'Nothing has happened yet' }).waitFor()
  await hurry(page)
  await page.locator('.story li').nth(1).filter({ hasText: 'receives: milk' }).waitFor()
  await page.getByRole('button', { name: 'Repeat with R = 2' }).click()
  await page.locator('.transport .play').filter({ hasText: 'Pause' }).waitFor()
  await page.locator('h1').click()
  await page.keyboard.press('End')
  await page.locator('.story button').filter({ hasText: 'receives: bread' }).waitFor()
  assert.doesNotMatch(await page.locator('.steps').innerText(), /which is stale/)
  quiet()
  await close()
})

test('a recording shows nothing of the steps to come', async () => {
  const { page, close } = await visit('#/lab/stale?step=1&at=9999')
  await page.locator('.story button').filter({ hasText: 'receives: OK' }).waitFor()
  assert.doesNotMatch(await page.locator('.story').innerText(), /cut|bread/)
  await close()
})

test('the tables of the experiments show what their texts say', async () => {
  for (const [path, part, wanted] of /** @type {const} */ ([
    ['siblings?step=5', '.panel', /tea\+egg\slost\s.*sibling\stea\+jam\skept\s.*sibling/],
    ['skew?step=4', '.panel', /ann\soff\sbob\soff/],
    ['watch?step=4', '.panel', /ann\soff\sbob\son/],
    ['fencing?step=5', '.panel', /file\sben\slock\sben/],
    ['monotonic?step=4&at=440', '.culprit', /^impossible read\smilk$/],
    ['causal?step=4&at=1130', '.culprit', /^impossible read\smilk$/],
    ['overlap?step=5&at=670', '.board', /Ann\sread\sbread\sBob\simpossible read\smilk$/],
    ['rivals?step=5&at=625', '.board', /^Ann\swrite 7\sOK\sincr\s9\sBob\sincr\s8$/],
    ['log?step=2&at=3500', '.board', /node 1.*2 epoch 3\s+node 2.*3 empty/s],
    ['log?step=3&at=4900', '.board', /node 1.*3 empty.*node 2/s],
    ['join?step=3&at=2670', '.story', /1 of 3 in the current ring, and 2 of 3 in the next/],
    ['lsm?step=6', '.layers', /9 records for 4 keys.*tea returns nothing/],
    ['lsm?step=7', '.layers', /4 records for 4 keys/],
  ])) {
    const { page, close } = await visit(`#/lab/${path}`)
    assert.match(await page.locator(part).innerText(), wanted)
    await close()
  }
})

test('the diagrams of an anomaly fit a laptop together, and a phone', async () => {
  for (const path of ['causal?step=4&at=1130', 'leader?step=3&at=3720', 'join?step=3&at=2670']) {
    const { page, quiet, close } = await visit(`#/lab/${path}`, { viewport: { width: 1366, height: 768 } })
    const last = await page.locator('.spacetime').boundingBox()
    assert.ok(last && last.y + last.height <= 768, `${path}: ${JSON.stringify(last)}`)
    assert.deepEqual(await barriers(page), [])
    await page.setViewportSize({ width: 360, height: 740 })
    assert.equal(await overflow(page), 0, path)
    quiet()
    await close()
  }
})

test('each chart is shown with its command and its runs', async () => {
  const { page, quiet, close } = await visit('#/lab/charts')
  await page.locator('.gallery').waitFor()
  const images = page.locator('main img')
  const decode = () =>
    images.evaluateAll((all) => Promise.all(all.map((/** @type {any} */ it) => it.decode())))
  assert.equal((await decode()).length, 6)
  assert.deepEqual(await barriers(page), [])
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/charts.png`, fullPage: true })
  await page.getByRole('link', { name: 'WARS' }).click()
  await page.locator('pre').filter({ hasText: '--out staleness' }).waitFor()
  assert.equal((await decode()).length, 1)
  const csv = await page.getByRole('link', { name: 'every run as CSV' }).getAttribute('href')
  assert.match(await (await fetch(csv ?? '')).text(), /^after,system,seed,scenario,/)
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/chart.png`, fullPage: true })
  await page.setViewportSize({ width: 360, height: 800 })
  assert.equal(await overflow(page), 0)
  quiet()
  await close()
})

test('an answer is hidden until it is asked for', async () => {
  const { page, close } = await visit('#/lab/learn/03-read-repair')
  const answer = page.getByText('The quorum read returned only after')
  await page.locator('summary').waitFor()
  assert.equal(await answer.isVisible(), false)
  assert.deepEqual(await barriers(page), [])
  await page.locator('summary').click()
  assert.equal(await answer.isVisible(), true)
  await close()
})

test('a chapter is beside its experiment, and on a phone below it', async () => {
  for (const width of [1920, 1280, 360]) {
    const { page, close } = await visit('#/lab/fencing?step=5&at=870', { viewport: { width, height: 800 } })
    const [run, text] = [
      await page.locator('.lab').boundingBox(),
      await page.locator('.lesson').boundingBox(),
    ]
    assert.ok(run && text && (width > 360 ? text.x >= run.x + run.width : text.y >= run.y + run.height))
    assert.equal(await overflow(page), 0)
    if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/site-${width}.png` })
    await close()
  }
})

test('a puzzle is solved on the site', async () => {
  const { page, quiet, close } = await visit('#/lab/puzzles/short-read')
  await page.getByLabel('Node 3’s disk').check()
  await page.getByRole('button', { name: 'Run with these faults' }).click()
  await page.getByText('Solved.').waitFor()
  assert.equal(await page.locator('.side .stage').count(), 2)
  quiet()
  await close()
})
