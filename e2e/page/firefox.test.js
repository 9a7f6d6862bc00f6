// The page in Firefox, which draws and complains in ways of its own: all states of clusters.js, and what the lab has that
// needs no node. SHOTS=FOLDER keeps a picture of each. What people do with the page is tested in Chromium.

import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import puppeteer from 'puppeteer-core'
import { STATES } from './clusters.js'
import { firefox } from './installed.js'
import { serve } from './server.js'

const SIZES = [
  { width: 390, height: 844 },
  { width: 1440, height: 900 },
]

/** No calls to anybody but the page's own server: without the variable Firefox takes no other address for its settings. */
const QUIET = {
  env: { ...process.env, MOZ_REMOTE_SETTINGS_DEVTOOLS: '1' },
  extraPrefsFirefox: { 'services.settings.server': 'data:,', 'network.dns.disablePrefetch': true },
}

/** @type {import('puppeteer-core').Browser} */
let browser
/** One for all tests, which is quicker. @type {import('puppeteer-core').Page} */
let page
/** @type {Awaited<ReturnType<typeof serve>>} */
let server
/** What it wrote to the console, threw, or was refused by its content policy. @type {string[]} */
let complaints = []

before(async () => {
  server = await serve()
  browser = await puppeteer.launch({ browser: 'firefox', executablePath: firefox(), ...QUIET })
  page = await browser.newPage()
  page.on('console', (message) => {
    if (['error', 'warn'].includes(message.type())) complaints.push(message.text())
  })
  page.on('pageerror', (error) => complaints.push(String(error)))
})
after(async () => {
  await browser?.close()
  server?.close()
})
afterEach(() => {
  const found = complaints
  complaints = []
  assert.deepEqual(found, [])
})

/** Nothing is wider than the window. @param {string} name what pictures are called */
async function fits(name) {
  for (const size of SIZES) {
    await page.setViewport(size)
    const [window, wider] = await page.evaluate(() => {
      const { scrollWidth, clientWidth } = document.documentElement
      return [innerWidth, scrollWidth - clientWidth]
    })
    assert.deepEqual([window, wider], [size.width, 0], name)
    const path = /** @type {const} */ (`${process.env.SHOTS}/firefox-${name}-${size.width}.png`)
    if (process.env.SHOTS) await page.screenshot({ path, fullPage: true })
  }
}

/** @param {string} selector */
const texts = (selector) => page.$$eval(selector, (found) => found.map((one) => one.textContent))

for (const state of Object.keys(STATES)) {
  test(`the state "${state}" has its verdict, and fits`, async () => {
    await page.goto(server.url(state))
    await page.waitForSelector('.verdict h1:not(:empty)')
    await fits(state)
  })
}

test('it is dark for those who want it so', async () => {
  await page.goto(server.url('quorum'))
  await page.waitForSelector('.verdict h1:not(:empty)')
  const paper = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor)
  const light = await paper()
  await page.click('#theme')
  assert.notEqual(await paper(), light)
  await fits('dark')
})

test('names of nodes stay text', async () => {
  await page.goto(server.url('names'))
  await page.waitForSelector('.nodes tbody a')
  assert.deepEqual(await texts('.nodes tbody a'), [
    '<img src=x onerror=alert(1)>',
    '\\u202egnp.exe',
    '$(reboot)',
  ])
  assert.deepEqual(await texts('img, main script'), [])
})

test('the lab lists its experiments, and the one that needs no node is played to its end', async () => {
  await page.goto(`${server.url('well')}/#/lab`)
  const link = await page.waitForSelector('main a[href="#/lab/merkle"]')
  await fits('lab')
  await link?.click()
  await page.waitForSelector('.trees')
  for (const [said, cost] of [
    [/root hashes differ/, /: 1 hash,/],
    [/eight children/, /: 9 hashes,/],
    [/of 64 differs/, /: 17 hashes,/],
    [/exchange keys and versions/, /: 17 hashes, .* rows/],
    [/is verified/, /: 17 hashes, .* rows/],
  ]) {
    await page.click('.acts .main')
    assert.match((await texts('.why'))[0] ?? '', said)
    assert.match((await texts('.why + .dim'))[0] ?? '', cost)
  }
  await fits('merkle')
})

/** A write that reaches one replica of three, as `mds-sim replay --page` tells it. */
const RUN = [
  {
    at: 0,
    kind: 'cluster',
    nodes: ['a', 'b', 'c', 'd'],
    n: 3,
    r: 2,
    w: 1,
    leader: 4,
    partitions: 8,
    keys: { cart: { partition: 1, replicas: [3, 1, 2] } },
  },
  {
    at: 1,
    kind: 'request',
    request: 'q',
    op: 'put',
    key: 'cart',
    value: '<b>',
    by: 4,
    need: 1,
    of: 3,
    replicas: [3, 1, 2],
  },
  { at: 2, kind: 'message', id: 1, from: 4, to: 3, what: 'write', layer: 'data', takes: 2, request: 'q' },
  {
    at: 4,
    kind: 'holds',
    node: 3,
    key: 'cart',
    record: { stamp: 1, by: 4, epoch: 1, value: '<b>' },
    how: 'write',
  },
  { at: 5, kind: 'message', id: 2, from: 3, to: 4, what: 'wrote', layer: 'data', takes: 2, request: 'q' },
  { at: 7, kind: 'done', request: 'q', op: 'put', outcome: 'ok' },
]

test('time moves once there is a run, and a run from a file is played to its end', async () => {
  await page.goto(`${server.url('well')}/#/lab/free`)
  const choose = await page.waitForSelector('.file input')
  await page.waitForSelector('.trouble:not([hidden])')
  assert.equal(await page.$eval('.transport', (bar) => bar.checkVisibility()), false)
  await page.keyboard.press('ArrowRight')
  await page.keyboard.press(' ')

  const folder = await mkdtemp(join(tmpdir(), 'mydatastore-run-'))
  const path = join(folder, 'run.ndjson')
  await writeFile(path, RUN.map((event) => JSON.stringify(event)).join('\n'))
  await /** @type {import('puppeteer-core').ElementHandle<HTMLInputElement>} */ (choose).uploadFile(path)
  await page.waitForSelector('.transport .play')
  await page.click('.transport .play')
  await page.waitForFunction(() => document.querySelector('.transport .play')?.textContent === 'Play')
  assert.deepEqual(await texts('.story li.done span'), ['The client at node 4 receives: OK.'])
  await rm(folder, { recursive: true })
  assert.match((await texts('.peer.replica .what')).join(), /<b>/)
  await fits('run')
})
