// The page in all states of clusters.js, from a small phone to a large screen. SHOTS=FOLDER keeps a picture of each.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { barriers, launch, open, overflow } from './browser.js'
import { deadEnds } from './course.js'
import { STATES } from './clusters.js'
import { serve } from './server.js'

const SIZES = [
  { width: 360, height: 740 },
  { width: 768, height: 1024 },
  { width: 1440, height: 900 },
  { width: 2560, height: 1440 },
]

/** @type {import('playwright-core').Browser} */
let browser
/** @type {Awaited<ReturnType<typeof serve>>} */
let server

before(async () => {
  server = await serve()
  browser = await launch()
})
after(async () => {
  await browser?.close()
  server?.close()
})

/** States that between them show all colours: for the others one theme is enough. */
const IN_THE_DARK = ['quorum', 'change']

/** The names in the ring that the text in its middle covers. @param {import('./browser.js').Page} page @returns {Promise<(string | null)[]>} */
const coveredLabels = (page) =>
  page.evaluate(() => {
    const covers = [...document.querySelectorAll('.middle > *')].map((one) => one.getBoundingClientRect())
    const covered = [...document.querySelectorAll('.ring .label')].filter((label) => {
      const { left, right, top, bottom } = label.getBoundingClientRect()
      return covers.some(
        (box) => box.left < right && left < box.right && box.top < bottom && top < box.bottom,
      )
    })
    return covered.map((label) => label.textContent)
  })

for (const state of Object.keys(STATES)) {
  test(`the state "${state}" fits each screen, and is there for those who do not see it`, async () => {
    const { page, quiet, close } = await open(browser, server.url(state))
    await page.waitForSelector('.verdict h1:not(:empty)')
    for (const colorScheme of /** @type {const} */ (['light', 'dark'])) {
      if (colorScheme === 'dark' && !IN_THE_DARK.includes(state) && !process.env.SHOTS) continue
      await page.emulateMedia({ colorScheme })
      assert.deepEqual(await barriers(page), [])
      for (const size of SIZES) {
        await page.setViewportSize(size)
        assert.equal(await overflow(page), 0, `wider than ${size.width} pixels`)
        const path = `${process.env.SHOTS}/${state}-${size.width}-${colorScheme}.png`
        if (process.env.SHOTS) await page.screenshot({ path, fullPage: size.width < 1000 })
      }
    }
    quiet()
    await close()
  })
}

test('compaction is shown for a healthy, a stalled and an older node', async () => {
  const { page, quiet, close } = await open(browser, `${server.url('well')}/#/diagnostics/disk`)
  const section = page.getByRole('region', { name: 'Compaction' })
  assert.match(
    await section.innerText(),
    /stalled on node-2.*Held by snapshots\sTo convert.*node-3(\s+–){4}/s,
  )
  assert.deepEqual(await barriers(page), [])
  for (const size of SIZES) {
    await page.setViewportSize(size)
    assert.equal(await overflow(page), 0, `wider than ${size.width} pixels`)
    const path = `${process.env.SHOTS}/compaction-${size.width}.png`
    if (process.env.SHOTS) await page.screenshot({ path, fullPage: true })
  }
  await section.getByRole('link', { name: 'node-1' }).click()
  const facts = await page.locator('.facts', { hasText: 'Garbage' }).innerText()
  assert.match(facts, /Garbage\s+1\.1\d?\sGiB\s+Compaction debt/)
  assert.doesNotMatch(facts, /snapshots|convert|stalled/)
  quiet()
  await close()
})

test('the text in the middle of the ring covers no name', async () => {
  for (const state of ['well', 'quorum', 'region-cut']) {
    const { page, quiet, close } = await open(browser, server.url(state))
    await page.waitForSelector('.ring .label', { state: 'attached' })
    await page.locator('details:has(.ring)').evaluate((details) => details.setAttribute('open', ''))
    await page.waitForSelector('.ring .label')
    for (const size of SIZES) {
      await page.setViewportSize(size)
      const path = `${process.env.SHOTS}/ring-${state}-${size.width}.png`
      if (process.env.SHOTS) await page.locator('.ringbox').screenshot({ path })
      assert.deepEqual(await coveredLabels(page), [], `${state} at ${size.width} pixels`)
    }
    quiet()
    await close()
  }
})

test('names of nodes stay text, in whatever they are written', async () => {
  const { page, quiet, close } = await open(browser, server.url('names'))
  await page.waitForSelector('.nodes tbody a')
  assert.deepEqual(await page.locator('.nodes tbody a').allTextContents(), [
    '<img src=x onerror=alert(1)>',
    '\\u202egnp.exe',
    '$(reboot)',
  ])
  assert.equal(await page.locator('img, main script').count(), 0)
  await page.locator('.nodes tbody a').first().click()
  assert.match(
    (await page.locator('.onenode h1').textContent()) ?? '',
    /^<img src=x onerror=alert\(1\)>: serving$/,
  )
  quiet()
  await close()
})

test('the overview shows regions, and only if there are any', async () => {
  const { page, quiet, close } = await open(browser, server.url('region-cut'))
  await page.waitForSelector('.regions td')
  const row = async (/** @type {string} */ label) =>
    (await page.locator('.regions tr', { hasText: label }).locator('td').allTextContents())
      .join(' | ')
      .replace(/\s/g, ' ')
  assert.equal(await row('Raft voters'), '2 | 3, the majority')
  assert.equal(await row('Round trip to us'), '71 ms | –')
  assert.equal(await row('Lag'), 'unreachable for 11 min, 5 400 hints | 2.5 s behind, 1 unverified epoch')
  assert.equal(await row('quorum local'), 'work | stop')
  assert.equal(await row('Backups'), 'stop | stop')
  assert.match((await page.locator('.legend').textContent()) ?? '', /quorum/)
  await page.goto(server.url('well'))
  await page.waitForSelector('.nodes tbody a')
  assert.equal(await page.locator('.regions').isVisible(), false)
  quiet()
  await close()
})

test('what is offered for copying survives the loss of a node, and advice has no backticks', async () => {
  const { page, quiet, close } = await open(browser, server.url('region-cut'))
  await page.waitForSelector('.essentials .command')
  const [sentinels, haproxy] = await page.locator('.essentials .command code').allTextContents()
  assert.equal(sentinels.split(',').length, 3)
  assert.match(haproxy, /^mydatastore haproxy --node /)
  const shown = await page.evaluate(async (path) => {
    const { explanation, h } = await import(path)
    const text = h('p', null, explanation('Remove `<b>max</b>` on a`b`.'))
    return [text.textContent, text.querySelector('code').textContent]
  }, '/ui/js/dom.js')
  assert.deepEqual(shown, ['Remove <b>max</b> on a`b`.', '<b>max</b>'])
  quiet()
  await close()
})

test('the list of backups has the spans, and the newest backup first', async () => {
  const { page, quiet, close } = await open(browser, server.url('backed-up'))
  await page.click('.backup-list summary')
  await page.waitForSelector('.backup-list table')
  assert.equal(await page.locator('[aria-label="Any second can be restored"] tbody tr').count(), 2)
  const rows = await page.locator('.backup-list [aria-label=Backups] tbody tr').allTextContents()
  assert.match(rows[0], /^20261226T120000Z.*about 1\s204\s311393\sMiBbase5f0c19ab$/)
  assert.match(rows[2], /<img src=x>: the file is truncated/)
  if (process.env.SHOTS)
    await page.locator('.essentials').screenshot({ path: `${process.env.SHOTS}/backups.png` })
  quiet()
  await close()
})

test('the overview shows the backups, or that there is none', async () => {
  for (const [state, expected] of /** @type {const} */ ([
    ['well', ['There is no backup. Deleted or lost data cannot be restored.']],
    [
      'backed-up',
      [
        'Continuous backup, 1.2 s behind: in s3://shop-backups/live, runs on node-2',
        'Last backup 3 h ago: 1 204 311 keys, 393 MiB in s3://shop-backups/production',
      ],
    ],
  ])) {
    const { page, quiet, close } = await open(browser, server.url(state))
    await page.waitForSelector('.usage .figure')
    const lines = await page.locator('.backup').allTextContents()
    assert.deepEqual(
      lines.map((line) => line.replace(/\s/g, ' ')),
      expected,
    )
    quiet()
    await close()
  }
})

test('the history shows a day with its gaps and events, on each screen', async () => {
  const { page, quiet, close } = await open(browser, `${server.url('well')}/#/history`)
  const errors = page.locator('.chart', { hasText: 'peak 42' })
  assert.equal((await errors.locator('.line').getAttribute('d'))?.match(/M/g)?.length, 2)
  assert.deepEqual(await page.locator('.timeline time + span').allTextContents(), [
    'Backup <img src=x> was stored in /backups',
    'node-3 became unreachable from node-1 and node-2',
  ])
  assert.deepEqual(await barriers(page), [])
  for (const size of SIZES) {
    await page.setViewportSize(size)
    assert.equal(await overflow(page), 0, `wider than ${size.width} pixels`)
    assert.ok(
      await page.locator('.top').evaluate((top) => top.clientHeight < 120),
      'the header has two rows at most',
    )
    if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/history-${size.width}.png` })
  }
  assert.deepEqual(await errors.locator('.scale span').allTextContents(), ['50', '25', '0'])
  await page
    .locator('.chart', { hasText: 'Disk free' })
    .getByText(/^lowest 69\.1\sGiB$/)
    .waitFor()
  await page.getByRole('link', { name: 'node-2' }).click()
  await page.locator('.chart', { hasText: 'peak 17' }).waitFor()
  await page.getByRole('link', { name: '1 hour' }).click()
  assert.match(page.url(), /history\/1\/node-2$/)
  await page.locator('.chart', { hasText: 'peak 0' }).waitFor()
  assert.equal(await page.locator('.timeline li').count(), 1)
  quiet()
  await close()
})

test('without the simulator, each experiment that is listed or linked opens', async () => {
  const { page, quiet, close } = await open(browser, `${server.url('well')}/#/lab`)
  await page.getByText('experiments need a lab').waitFor()
  const links = await page.locator('.experiments a').all()
  assert.equal(links.length, 2)
  for (const link of links) {
    await link.click()
    await page.waitForSelector('.page .intro')
    await page.goBack()
  }
  assert.deepEqual(await deadEnds(page), [])
  quiet()
  await close()
})
