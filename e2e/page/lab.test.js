// The page against real nodes that are broken on purpose: the headline says what is wrong, in the words of `status`, and
// its advice mends it. Needs BINARY, a `mydatastore`.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { barriers, launch, open } from './browser.js'
import { start } from './lab.js'

/** @type {import('playwright-core').Browser} */
let browser
/** @type {Awaited<ReturnType<typeof start>>} */
let lab

before(async () => {
  lab = await start(process.env.BINARY ?? 'mydatastore', 5)
  browser = await launch()
})
after(async () => {
  await browser?.close()
  await lab?.stop()
})

/** Waits until an element says something. @param {import('playwright-core').Page} page @param {string} selector @param {RegExp} text */
const says = async (page, selector, text) => {
  const found = page.locator(selector).filter({ hasText: text }).first()
  await found.waitFor({ timeout: 60e3 })
  return (await found.textContent()) ?? ''
}

/** The first line of `status`, before its advice, as the page writes it. */
async function status() {
  const [line] = (await lab.command(['status'])).split('\n')
  const [said] = line.split(';')
  return `${said[0].toUpperCase()}${said.slice(1)}.`
}

/** Waits until the page and the command line say the same. @param {import('playwright-core').Page} page */
async function same(page) {
  const until = Date.now() + 60e3
  for (;;) {
    const [said, line] = [await page.locator('h1').textContent(), await status()]
    if (said === line) return said
    if (Date.now() > until) assert.equal(said, line)
    await page.waitForTimeout(200) // the page is up to a second behind
  }
}

test('what breaks is told, and the advice mends it', async () => {
  const { page, quiet, close } = await open(browser, lab.url(1))
  await says(page, 'h1', /^All is well: 5 nodes are serving\.$/)
  assert.equal(await same(page), 'All is well: 5 nodes are serving.')

  await lab.lab('kill-node', '4')
  await says(page, 'h1', /^4 of 5 nodes alive: all requests are served, with reduced redundancy\.$/)
  await same(page)
  assert.match(
    (await page.locator('.nodes td.restart').allTextContents()).join(),
    /No: \d+ partitions would have no quorum/,
  )
  await lab.lab('kill-node', '5')
  await says(page, 'h1', /^3 of 5 nodes alive: reads and writes of some keys fail\.$/)
  await same(page)

  for (const then of [
    /^4 of 5 nodes alive: all requests are served/,
    /^All is well: 5 nodes are serving\.$/,
  ]) {
    const [, node] = /Start node-(\d)/.exec(await says(page, '.todo li', /^Start node-/)) ?? []
    await lab.lab('start-node', node)
    await says(page, 'h1', then)
  }
  quiet()
  await close()
})

test('a node that returns with an empty disk is told from its old self, and the command replaces it', async () => {
  const { page, quiet, close } = await open(browser, lab.url(1))
  await lab.lab('wipe-node', '5')
  await lab.lab('start-node', '5')
  await says(page, 'h1', /^node-5 came back with an empty data directory: keys have 2 of 3 replicas\.$/)
  await says(page, '.nodes tr', /^node-5 \(\w{6}\)waiting, holds no data/)
  await says(page, '.nodes tr', /^node-5 \(\w{6}\)down/)
  assert.equal(await page.locator('.ring .node').count(), 6)
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/lost-disk.png` })
  const [replace] = /replace \w{16} --with \w{16} --wait/.exec(await says(page, '.todo li', /replace/)) ?? [
    '',
  ]
  await lab.command(replace.split(' '))
  await says(page, 'h1', /^All is well: 5 nodes are serving\.$/)
  quiet()
  await close()
})

test('the history has these events once, and a node keeps it across a crash', async () => {
  /** @type {() => Promise<import('../../crates/http/page/js/history.js').Entry[]>} */
  const events = async () => (await (await fetch(`${lab.url(1)}v1/history`)).json()).events
  await lab.lab('kill-node', '2')
  await lab.lab('start-node', '2')
  const { page, quiet, close } = await open(browser, lab.url(1))
  await says(page, 'h1', /^All is well/)
  await says(page, '.essentials code', new RegExp(`^redis://127.0.0.1:${lab.singlePort(1)}$`))
  await says(page, '.essentials .command code', new RegExp(`127.0.0.1:${lab.singlePort(1)},127`))
  await page.getByRole('link', { name: 'History' }).click()
  await says(page, '.timeline li', /node-2 restarted$/)
  await says(page, '.timeline li', /A ring change finished: replace the lost data of node-5$/)
  await says(page, '.timeline li', /node-5 has lost its disk or data directory/)
  const restarts = (await events()).filter(({ text }) => text === 'node-4 restarted')
  assert.deepEqual(
    restarts.map(({ seen_by }) => seen_by.includes('node-2')),
    [true],
  )
  assert.match(await (await fetch(`${lab.url(1)}metrics`)).text(), /disk_sync_duration_seconds_count [1-9]/)
  quiet()
  await close()
})

test('keys and values are text, whatever is in them', async () => {
  const key = '<img src=x onerror=document.title="hacked">/../?#%41\u202e'
  const value = '<script>document.title="hacked"</script>\u200b'
  await lab.command(['put', '--', key, value])
  const { page, quiet, close } = await open(browser, `${lab.url(2)}#/db/cluster`)
  const link = page.locator('tbody a').filter({ hasText: '<img src=x' })
  assert.equal(await link.textContent(), key.replace('\u202e', '\\u202e'))
  await link.click()
  await says(page, '.standing', /All replicas agree/)
  assert.equal(await page.locator('pre').textContent(), value.replace('\u200b', '\\u200b'))
  assert.equal(await page.locator('main img, main script').count(), 0)
  assert.match(await page.title(), /MyDataStore$/)
  assert.deepEqual(await barriers(page), [])
  quiet()
  await close()
})

test('a key is written, changed and deleted by keyboard alone, and no write of others is lost', async () => {
  const { page, quiet, close } = await open(browser, `${lab.url(3)}#/db/cluster`)
  const press = async (/** @type {string} */ button) => {
    await page.getByRole('button', { name: button, exact: true }).focus()
    await page.keyboard.press('Enter')
  }
  await page.getByLabel('Key, prefix or pattern').focus()
  await page.keyboard.type('plan')
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'plan', exact: true }).focus()
  await page.keyboard.press('Enter')
  await says(page, '.standing', /There is no such key/)

  await press('Write a value')
  await page.keyboard.type('one')
  await press('Save')
  await says(page, '.editor', /Saved/)
  await says(page, 'pre', /^one$/)

  await press('Edit')
  await page.getByLabel('New value').waitFor()
  await lab.command(['put', 'plan', 'of somebody else'])
  await page.keyboard.press('Control+A')
  await page.keyboard.type('two')
  await press('Save')
  await says(page, '.editor', /another client changed the key/)
  await says(page, 'pre', /^of somebody else$/)
  assert.equal(await lab.command(['get', 'plan']), 'of somebody else')
  await press('Save anyway')
  await says(page, 'pre', /^two$/)

  await press('Delete')
  await press('Delete the key')
  await says(page, '.standing', /The key is deleted/)
  quiet(/412/)
  await close()
})

test('a key names the hints that wait for its unreachable replica', async () => {
  await lab.command(['put', 'hinted', 'one'])
  const { replicas } = await (await fetch(`${lab.url(1)}v1/replicas/hinted`)).json()
  const { name } = replicas.find(
    (/** @type {{name: string}} */ one) => !['node-1', 'node-2'].includes(one.name),
  )
  const number = name.replace('node-', '')
  await lab.lab('kill-node', number)
  try {
    await lab.command(['put', 'hinted', 'two'])
    const { page, quiet, close } = await open(browser, `${lab.url(1)}#/db/cluster/key/hinted`)
    await says(page, '.standing', new RegExp(`${name} is unreachable.* Hints for ${name} wait on node-\\d`))
    quiet()
    await close()
  } finally {
    await lab.lab('start-node', number)
  }
})

test('settings are explained', async () => {
  const { page, quiet, close } = await open(browser, `${lab.url(1)}#/settings`)
  await says(page, '.fields dt', /^request_timeout_ms$/)
  await page.getByLabel('Find a setting').fill('hint')
  assert.deepEqual(await page.locator('.fields dt').allTextContents(), ['hint_bytes_max', 'hint_age_max_ms'])
  assert.deepEqual(await barriers(page), [])
  quiet()
  await close()
})

test('when its node dies, the page says so, keeps what it knows, and goes on when the node is back', async () => {
  const { page, quiet, close } = await open(browser, lab.url(2))
  await says(page, 'h1', /^All is well/)
  await lab.lab('kill-node', '2')
  await says(page, '#notice', /^node-2 does not answer/)
  assert.equal(await page.locator('#notice a').first().getAttribute('href'), lab.url(1))
  assert.match((await page.locator('h1').textContent()) ?? '', /^Last report, at [\d:]+: All is well/)
  await lab.lab('start-node', '2')
  await says(page, 'h1', /^All is well/)
  assert.equal(await page.locator('#notice').textContent(), '')
  quiet(/Failed to load resource/)
  await close()
})

test('with users one logs in, and may do what the rules say', async () => {
  const users = `${lab.url(1)}v1/users`
  const make = async (/** @type {string} */ name, /** @type {string[]} */ rules) => {
    const answer = await fetch(`${users}/${name}`, { method: 'PUT', body: JSON.stringify(rules) })
    assert.equal(answer.status, 200)
  }
  await make('admin', ['on', '>correct horse', '~*', '&*', '+@all'])
  await make('guest', ['on', '>battery', '%R~*', '+get', '+scan', '+mds.status'])
  const { page, quiet, close } = await open(browser, lab.url(1))
  await says(page, 'h1', /^All is well/)
  await make('default', ['off'])
  await page.reload()
  await says(page, 'h1', /^Log in$/)
  assert.deepEqual(await barriers(page), [])

  const enter = async (/** @type {string} */ name, /** @type {string} */ password) => {
    await page.getByLabel('User name').fill(name)
    await page.getByLabel('Password').fill(password)
    await page.keyboard.press('Enter')
  }
  await enter('admin', 'wrong')
  await says(page, '.login', /Wrong user name or password/)
  await enter('admin', 'correct horse')
  await says(page, 'h1', /^All is well/)
  await says(page, '#via', /as admin/)
  await page.reload()
  await says(page, 'h1', /^All is well/)

  await page.getByRole('button', { name: 'Log out' }).click()
  await says(page, 'h1', /^Log in$/)
  await enter('guest', 'battery')
  await says(page, '#via', /as guest/)
  await page.goto(`${lab.url(1)}#/key/plan`)
  await says(page, '.editor', /You have read-only access/)
  assert.equal(await page.getByRole('button', { name: 'Write a value' }).isDisabled(), true)
  assert.equal(page.url().includes('battery'), false)
  quiet(/401/)
  await close()
})
