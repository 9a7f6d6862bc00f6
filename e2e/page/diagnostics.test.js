// The screen Diagnostics and the figures of the overview, against real nodes with real clients. Needs BINARY, a
// `mydatastore`. SHOTS=FOLDER keeps a picture of each screen.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { after, before, test } from 'node:test'
import { barriers, launch, open, overflow } from './browser.js'
import { start } from './lab.js'

/** @typedef {import('playwright-core').Page} Page */

const MARKUP = `<img src=x>/../é ${'long'.repeat(20)}`

/** @type {import('playwright-core').Browser} */
let browser
/** @type {Awaited<ReturnType<typeof start>>} */
let lab
/** @type {import('node:net').Socket} */
let client

/** Sends commands to the single-Redis port, and waits for their replies. @param {string[][]} commands @returns {Promise<void>} */
async function send(commands) {
  const word = (/** @type {string} */ text) => `$${Buffer.byteLength(text)}\r\n${text}\r\n`
  const all = [...commands, ['ECHO', 'the end']]
  client.write(all.map((words) => `*${words.length}\r\n${words.map(word).join('')}`).join(''))
  let replies = ''
  while (!replies.endsWith('the end\r\n')) replies += (await once(client, 'data'))[0]
  assert.doesNotMatch(replies, /^-/m)
}

/** @param {Page} page @param {string} selector @param {RegExp} text @returns {Promise<void>} */
const says = (page, selector, text) =>
  page.locator(selector).filter({ hasText: text }).first().waitFor({ timeout: 60e3 })

/** Checks a screen at two widths and in both themes. @param {Page} page @param {string} name @returns {Promise<void>} */
async function fits(page, name) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 })
    assert.equal(await overflow(page), 0, `${name} is wider than ${width} pixels`)
    for (const colorScheme of /** @type {const} */ (['dark', 'light'])) {
      await page.emulateMedia({ colorScheme, reducedMotion: 'reduce' })
      const path = `${process.env.SHOTS}/diagnostics-${name}-${width}-${colorScheme}.png`
      if (process.env.SHOTS) await page.screenshot({ path, fullPage: true })
    }
  }
  assert.deepEqual(await barriers(page), [])
}

before(async () => {
  lab = await start(process.env.BINARY ?? 'mydatastore', 3)
  browser = await launch()
  client = connect(lab.singlePort(2), '127.0.0.1')
  await send([
    ['CLIENT', 'SETNAME', 'shop'],
    ['CONFIG', 'SET', 'slowlog-log-slower-than', '0'],
    ...Array.from({ length: 5 }, (_, i) => ['SET', `session:${i}`, 'x'.repeat(500 * i)]),
    ['SELECT', '3'],
    ['RPUSH', 'orders', ...Array(200).fill('x'.repeat(1000))],
    ['SET', MARKUP, 'milk'],
  ])
})
after(async () => {
  client?.destroy()
  await browser?.close()
  await lab?.stop()
})

test('the overview and a node show keys, memory, disk, clients and version', async () => {
  const { page, quiet, close } = await open(browser, lab.url(1))
  await says(page, '.usage .figure', /^Keys7(19|2\d)\d\sKiB of data$/)
  await says(page, '.usage .figure', /^Disk used[\d.]+\s[KM]iB[\d.]+\s\wiB free on the fullest node$/)
  await says(page, '.usage .figure', /^Clients1Redis connections$/)
  await says(page, '.nodes td.version', /^\d+\.\d+\.\d+$/)
  await fits(page, 'overview')
  await page.locator('.nodes tbody a', { hasText: 'node-2' }).click()
  for (const fact of [/^Keys7$/, /^Redis clients1$/, /^WAL[\d.]+\s[KM]iB$/, /^Version\d/])
    await says(page, '.facts dl div', fact)
  await fits(page, 'node')
  quiet()
  await close()
})

test('one node shows the keys, commands, clients and disks of all', async () => {
  const { page, quiet, close } = await open(browser, `${lab.url(1)}#/diagnostics`)
  await send([...Array(300).fill(['GET', MARKUP]), ...Array(100).fill(['LLEN', 'orders'])])
  for (const [tab, row] of /** @type {[string, RegExp][]} */ ([
    ['Hot keys', /^3<img src=x>\/\.\.\/é long/],
    ['Big keys', /^3orderslist(19|20)\d\sKiB$/],
    ['Slow commands', /3(get <img.*|llen orders)node-2127\.0\.0\.1:\d+ shop$/],
    ['Clients', /^node-2127\.0\.0\.1:\d+ shopdefault3echo/],
    ['Disk', /^32\d/],
  ])) {
    await page.getByRole('navigation', { name: 'Reports' }).getByText(tab).click()
    await says(page, '.report tbody tr', row)
    assert.equal(await page.locator('main img, .missing li').count(), 0)
    await fits(page, tab.split(' ')[0].toLowerCase())
  }
  quiet()
  await close()
})

test('a slow script is listed with its hash, and without an internal key', async () => {
  const script = 'for i = 1, 3000000 do end'
  await send([['EVAL', script, '0']])
  const { page, quiet, close } = await open(browser, `${lab.url(1)}#/diagnostics`)
  await page.getByRole('navigation', { name: 'Reports' }).getByText('Slow commands').click()
  await says(page, '.report tbody tr', new RegExp(`eval ${hash('sha1', script)}node-2`))
  quiet()
  await close()
})

test('a plan shows the shares and its command, and goes when the form is edited', async () => {
  const { page, close } = await open(browser, lab.url(1))
  await page.getByRole('link', { name: 'Plan a ring change' }).click()
  await page.getByRole('row', { name: 'node-3' }).getByLabel('leaves').check()
  await page.getByRole('button', { name: 'Show the plan' }).click()
  await says(page, '.report p', /^There is no plan: only 2 members would hold data/)
  await page.getByLabel('N', { exact: true }).fill('2')
  assert.equal(await page.locator('.report > *').count(), 0)
  await page.getByRole('button', { name: 'Show the plan' }).click()
  await says(page, '.report tbody tr', /^node-3\d+ → 0/)
  await says(page, '.report li', /requests can fail while one node is down/)
  await says(
    page,
    '.report .command',
    /^mydatastore plan --leave node-3 --n 2 --r 2 --w 2 --apply \d+\.[\da-f]{6} --wait/,
  )
  await fits(page, 'plan')
  await close()
})

test('nodes that are down are named, and the last one is not blamed', async () => {
  await lab.lab('kill-node', '2')
  await lab.lab('kill-node', '3')
  const { page, quiet, close } = await open(browser, `${lab.url(1)}#/diagnostics/clients`)
  await says(page, '.missing li', /node-3 is missing from this report: it cannot be reached\.$/)
  await fits(page, 'missing')
  await page.getByRole('link', { name: 'Overview' }).click()
  await says(page, 'h1', /^1 of 3 nodes alive/)
  await says(page, '.usage .figure', /^Clients0Redis connections, without node-2 and node-3$/)
  await says(page, '.usage .figure', /^Keys7/)
  await fits(page, 'two-down')
  assert.doesNotMatch((await page.locator('.verdict').textContent()) ?? '', /node-1 (is not|does not)/)
  quiet()
  await close()
})
