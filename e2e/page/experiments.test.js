// The lab in a browser: every experiment can be played to its end, a moment is a link, and what one does by hand happens.
// Needs BINARY, a `mydatastore`; or SITE, a page that is served already.

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { barriers, launch, open, overflow } from './browser.js'
import { hurry } from './course.js'
import { start } from './lab.js'

const all = JSON.parse(
  readFileSync(new URL('../../crates/http/page/experiments.json', import.meta.url), 'utf8'),
)
const played = all.filter((/** @type {any} */ e) => e.steps.length)

/** @type {import('playwright-core').Browser} */
let browser
/** @type {Awaited<ReturnType<typeof start>> | undefined} */
let lab
let site = process.env.SITE ?? ''

before(async () => {
  if (!site) {
    lab = await start(process.env.BINARY ?? 'mydatastore', 3)
    site = lab.url(1)
  }
  browser = await launch()
})
after(async () => {
  await browser?.close()
  await lab?.stop()
})

/** What a moment looks like, as text. @param {import('playwright-core').Page} page */
const picture = (page) =>
  page.evaluate(() => [
    document.querySelector('.readout')?.textContent,
    document.querySelector('.story')?.textContent,
    document.querySelector('.stage')?.textContent,
  ])

for (const { id, title, course, storage } of played) {
  test(`“${title}” is played to its end`, { timeout: 240e3 }, async () => {
    const { page, quiet, close } = await open(browser, `${site}#/lab/${id}`, { reducedMotion: 'reduce' })
    await page.locator('.steps .next').waitFor()
    await hurry(page)
    assert.match(await page.locator('.lesson h2').innerText(), new RegExp(`^${parseInt(course, 10)}\\. `))
    assert.ok(
      storage || (await page.locator('.steps .moment').count()) > 0,
      'its steps lead to what they tell',
    )
    assert.deepEqual(await barriers(page), [])
    quiet()
    await close()
  })
}

test('a moment is a link', async () => {
  const { page, quiet, close } = await open(browser, `${site}#/lab/quorum?seed=7`, {
    reducedMotion: 'reduce',
  })
  await page.locator('.steps .next').waitFor()
  await hurry(page)
  for (let back = 0; back < 5; back++) await page.keyboard.press('ArrowLeft')
  const there = await open(browser, page.url(), { reducedMotion: 'reduce' })
  await there.page.locator('.story time').first().waitFor()
  assert.deepEqual(await picture(there.page), await picture(page))
  there.quiet()
  await there.close()
  quiet()
  await close()
})

test('what one does by hand happens, and values are text', async () => {
  const { page, quiet, close } = await open(browser, `${site}#/lab/free`, { reducedMotion: 'reduce' })
  const value = '<img src=x onerror=alert(1)>,.'
  await page.locator('.peer').nth(1).focus()
  await page.keyboard.press('Enter')
  await page.locator('.hands input').fill(value)
  await page
    .locator('.hands button')
    .filter({ hasText: /^Write$/ })
    .click()
  await page
    .locator('.story button')
    .filter({ hasText: `writes “${value}” through node 2` })
    .waitFor()
  await page.keyboard.press('End')
  await page.locator('.story button').filter({ hasText: 'receives: OK' }).waitFor()
  assert.equal(await page.locator('main img').count(), 0)

  // A run from a file is the same run.
  const [, query] = page.url().split('?')
  const answer = await fetch(`${site}v1/simulate?${query.replace(/at=[\d.]+&?/, '')}&nodes=5&until=300`)
  const file = join(mkdtempSync(join(tmpdir(), 'mydatastore-run-')), 'run.ndjson')
  writeFileSync(file, await answer.text())
  await page.locator('.file input').setInputFiles(file)
  await page.locator('h1').filter({ hasText: 'run.ndjson' }).waitFor()
  await page.locator('.transport .play').click()
  await page.locator('.story button').filter({ hasText: 'receives: OK' }).waitFor()
  quiet()
  await close()
})

test('on a phone an experiment opens with its title and its question', async () => {
  const phone = { viewport: { width: 390, height: 740 } }
  const { page, close } = await open(browser, `${site}#/lab/quorum`, phone)
  const top = async (/** @type {string} */ part) => (await page.locator(part).boundingBox())?.y ?? NaN
  assert.ok((await top('.guide h1')) < (await top('.scene')))
  assert.ok((await top('.guide > .why')) < (await top('.scene')))
  await close()
})

test('a step is played at the speed that the viewer has chosen', async () => {
  /** The simulated time that a step has reached after the same number of pictures. @param {string} speed */
  async function reached(speed) {
    const { page, close } = await open(browser, 'about:blank')
    await page.clock.install({ time: 0 })
    await page.goto(`${site}#/lab/quorum`)
    await page.getByLabel('Speed').selectOption({ label: speed })
    await page.clock.pauseAt(3600e3)
    await page.locator('.steps .next').click()
    await page.getByRole('button', { name: 'Pause' }).waitFor()
    await page.clock.runFor(500)
    const at = parseFloat(await page.locator('.readout').innerText())
    await close()
    return at
  }
  const times = [await reached('very slow'), await reached('fast'), await reached('real time')]
  assert.ok(times[0] < times[1] && times[1] < times[2], String(times))
})

test('on a phone nothing covers the beginning of a conclusion', async () => {
  const phone = { viewport: { width: 390, height: 664 } }
  for (const id of ['fencing', 'siblings', 'lsm']) {
    const last = all.find((/** @type {any} */ e) => e.id === id).steps.length - 1
    const { page, close } = await open(browser, `${site}#/lab/${id}?step=${last}`, phone)
    // Not by `hurry`: its key scrolls the page if nothing plays.
    await page.locator('.steps .next').click()
    await page.locator('.learnt').waitFor({ timeout: 240e3 })
    if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/conclusion-${id}.png` })
    const isSeen = await page.locator('.learnt h2').evaluate((heading) => {
      const { x, y, bottom } = heading.getBoundingClientRect()
      return [y + 1, bottom - 1].every((height) => document.elementFromPoint(x + 1, height) === heading)
    })
    assert.ok(isSeen, id)
    await close()
  }
})

test('a narrow phone shows every link of the navigation whole', async () => {
  const { page, close } = await open(browser, `${site}#/lab`, { viewport: { width: 360, height: 740 } })
  for (const width of [360, 320]) {
    await page.setViewportSize({ width, height: 740 })
    if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/navigation-${width}.png` })
    assert.equal(await page.locator('.top nav').evaluate((nav) => nav.scrollWidth - nav.clientWidth), 0)
  }
  await close()
})

test('nothing is wider than a phone', async () => {
  for (const path of [
    '',
    '/free',
    '/merkle',
    '/rings',
    '/quorum',
    '/living',
    '/lsm?step=5',
    '/siblings?step=5',
    '/learn/06-paxos',
  ]) {
    const phone = { viewport: { width: 360, height: 740 } }
    const { page, close } = await open(browser, `${site}#/lab${path}`, phone)
    await page.locator('main h1').waitFor()
    assert.equal(await overflow(page), 0, path)
    await close()
  }
})
