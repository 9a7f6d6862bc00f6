// The keys, one key and the console, against real nodes. Needs BINARY, a `mydatastore`.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { barriers, launch, open, overflow } from './browser.js'
import { start } from './lab.js'

/** @typedef {import('playwright-core').Page} Page */

/** @type {import('playwright-core').Browser} */
let browser
/** @type {Awaited<ReturnType<typeof start>>} */
let lab

const PROFILE = '{"name":"Ann Lee","id":9007199254740993,"roles":["admin","editor"]}'
const DOCUMENT =
  '{"name":"<img src=x>","id":9007199254740993,"2":true,"1":null,"address":{"city":"Łódź","at":[51.75,19.0]}}'
const numbers = (/** @type {number} */ count) => Array.from({ length: count }, (_, i) => i)

/** Runs commands as another client. @param {any[][]} commands @returns {Promise<any[]>} */
async function redis(commands, db = '0') {
  const body = JSON.stringify({ commands })
  const answer = await fetch(`${lab.url(1)}v1/commands?db=${db}&timeout_ms=120000`, { method: 'POST', body })
  const { replies } = await answer.json()
  assert.deepEqual(
    replies.filter((/** @type {any} */ reply) => reply?.error),
    [],
  )
  return replies
}
const one = async (/** @type {any[]} */ ...words) => (await redis([words]))[0]

before(async () => {
  lab = await start(process.env.BINARY ?? 'mydatastore', 3)
  browser = await launch()
  await redis([
    ['SET', 'greeting', 'hello'],
    ['SET', 'user:1:profile', PROFILE],
    [
      'HSET',
      'user:1:settings',
      'theme',
      'dark',
      'avatar',
      { base64: 'iVBORw0KGgoA/w==' },
      'profile',
      PROFILE,
    ],
    ['SADD', 'user:2:tags', 'red', '<img src=x>'],
    ...numbers(3).map((i) => ['SET', `session:${i}`, 'x'.repeat(300), 'EX', 3600 * (i + 1)]),
    ['RPUSH', 'queue:mail', ...numbers(5000).map((i) => `job ${i} ${'x'.repeat(40)}`)],
    ['HSET', 'stock', ...numbers(1000).flatMap((i) => [`item:${i}`, 'x'.repeat(40)])],
    ['ZADD', 'ranking', ...numbers(120).flatMap((i) => [i, `player ${i}`])],
    ...numbers(60).map((i) => ['XADD', 'orders', '*', 'order', i, 'item', 'tea']),
    ['XGROUP', 'CREATE', 'orders', 'billing', '0'],
    ['XREADGROUP', 'GROUP', 'billing', 'worker-1', 'COUNT', 3, 'STREAMS', 'orders', '>'],
  ])
  await redis([['SET', 'cache:a', '1']], '3')
  await redis(
    [
      'FT.CREATE people ON JSON PREFIX 1 user: SCHEMA $.name AS name TEXT $.id AS id NUMERIC'.split(' '),
      'FT.CREATE <b>all</b> SCHEMA type TAG SORTABLE'.split(' '),
      ['JSON.SET', 'user:1', '$', DOCUMENT],
      ['JSON.SET', 'user:2', '$', '{"id":"none"}'],
      ['SET', 'plain', '1'],
    ],
    '9',
  )
})
after(async () => {
  await browser?.close()
  await lab?.stop()
})

/** Opens a screen, with what the tests do on it. @param {string} hash @param {import('playwright-core').BrowserContextOptions} [options] */
async function screen(hash, options) {
  const opened = await open(browser, `${lab.url(1)}#/${hash}`, options)
  const { page } = opened
  page.setDefaultTimeout(60e3)
  /** @param {string} name @param {Page | import('playwright-core').Locator} [within] */
  const press = (name, within = page) => within.getByRole('button', { name, exact: true }).last().click()
  return {
    ...opened,
    press,
    /** @param {string | RegExp} text */
    row: (text) => page.locator('tbody tr').filter({ hasText: text }).last(),
    /** @param {string} selector @param {string | RegExp} text */
    says: (selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor(),
    /** Fills the open form and sends it. @param {Record<string, string>} fields */
    async save(fields, action = 'Save') {
      const form = page.locator('.edit')
      for (const [name, text] of Object.entries(fields))
        await form.getByRole('textbox', { name }).first().fill(text)
      await press(action, form)
    },
    saved: () => page.locator('.edit').waitFor({ state: 'detached' }),
  }
}

test('keys are found by their names, in a tree, by pattern, by type and by size', async () => {
  const { page, press, says, row, quiet, close } = await screen('keys')
  const names = () => page.locator('tbody th').allTextContents()
  await says('[role=status]', /^11 keys, .* in total/)
  assert.deepEqual(await names(), [
    'session:',
    'user:',
    'greeting',
    'orders',
    'queue:mail',
    'ranking',
    'stock',
  ])
  assert.match((await row('queue:mail').textContent()) ?? '', /list5\s000(2[3-8]\d)\sKiB/)
  await press('session:')
  assert.match((await row('session:2').textContent()) ?? '', /string300\sB3\sh/)
  await press('Size')
  assert.deepEqual((await names()).slice(0, 2), ['queue:mail', 'stock'])
  await page.getByLabel('Type').selectOption('hash')
  await says('[role=status]', /^2 keys/)
  await page.getByLabel('Key, prefix or pattern').fill('gree*')
  await press('Find')
  await says('[role=status]', /^1 key,/)
  assert.deepEqual(await names(), ['greeting'])
  await page.getByLabel('Key, prefix or pattern').fill('')
  await page.getByLabel('Keyspace').selectOption('3')
  await says('tbody th', 'cache:a')
  quiet()
  await close()
})

test('a large folder hides no other, and keys are deleted by pattern after a preview', async () => {
  const names = [...numbers(3500).map((i) => `session:${i}`), 'user:1', 'user:2', 'session;']
  await redis(
    [['MSET', ...names.flatMap((name) => [name, 'x']), { base64: btoa('session:\xff7') }, 'x']],
    '5',
  )
  const quick = await (await fetch(`${lab.url(1)}v1/tree?db=5&skip=true`)).json()
  assert.ok(quick.has_skipped && quick.total.keys < 3500)
  const { page, press, says, quiet, close } = await screen('db/5')
  await says('tbody tr', /^session:3\s501 keys/)
  assert.deepEqual(await page.locator('tbody th').allTextContents(), ['session:', 'user:', 'session;'])
  await page.getByLabel('Key, prefix or pattern').fill('session:*[78]')
  await press('Find')
  await press('Delete these keys…')
  await says('.purge', 'This deletes 701 keys')
  assert.equal(await page.locator('.purge li').count(), 10)
  assert.deepEqual(await barriers(page), [])
  await press('Cancel')
  assert.deepEqual(await redis([['DBSIZE']], '5'), [3504])
  await press('Delete these keys…')
  await press('Delete 701 keys')
  await says('[role=alert]', /^Deleted 701 keys\.$/)
  assert.deepEqual(await redis([['DBSIZE'], ['FLUSHDB']], '5'), [2803, { status: 'OK' }])

  await redis(
    numbers(20).map((i) => ['SET', `old:${i}`, 'x']),
    'cluster',
  )
  await page.goto(`${lab.url(1)}#/db/cluster/keys/old:1`)
  await press('Delete these keys…')
  await press('Delete 11 keys')
  await says('[role=alert]', /^Deleted 11 keys\.$/)

  /** @returns {Promise<string>} */
  const events = async () => JSON.stringify((await (await fetch(`${lab.url(1)}v1/history`)).json()).events)
  const last = 'deleted 11 keys of the Cluster port by pattern'
  for (const until = Date.now() + 20e3; !(await events()).includes(last);) assert.ok(Date.now() < until)
  await page.goto(`${lab.url(1)}#/history`)
  await says('.timeline li', /node-1 deleted 701 keys of database 5 by pattern$/)
  await says('.timeline li', /node-1 asked to flush database 5$/)
  quiet()
  await close()
})

test('a long list is paged from either end, and an element that has moved is not overwritten', async () => {
  const { page, press, says, row, save, saved, quiet, close } = await screen('db/0/key/queue:mail')
  await press('Next')
  await says('td', 'job 50 ')
  await page.getByLabel('Order').selectOption('Tail first')
  await press('Edit', row('job 4999 '))
  await save({ Element: 'last' })
  await saved()
  assert.equal(await one('LINDEX', 'queue:mail', -1), 'last')

  await says('td', /^last$/)
  await press('Remove', row('job 4990 '))
  await one('LPOP', 'queue:mail')
  await save({}, 'Remove')
  await says('.edit', 'another client changed this element')
  assert.equal(await one('LLEN', 'queue:mail'), 4999)
  await press('Cancel')
  await says('tbody tr', /^4998last/)
  await press('Remove', row('job 4990 '))
  await save({}, 'Remove')
  await saved()
  const around = await one('LRANGE', 'queue:mail', 4988, 4989)
  assert.deepEqual(
    around.map((/** @type {string} */ job) => job.slice(0, 8)),
    ['job 4989', 'job 4991'],
  )
  quiet()
  await close()
})

test('binary values and JSON are shown and edited without loss', async () => {
  const { page, press, says, row, save, saved, quiet, close } = await screen('db/0/key/user:1:settings')
  await row('profile').locator('summary').click()
  await says('pre', '"id": 9007199254740993,')
  await row('avatar').locator('summary').click()
  await says('pre', '89 50 4e 47')
  await press('Edit', row('avatar'))
  const shown = await page.getByRole('textbox', { name: 'Value' }).inputValue()
  assert.equal(shown, '\\x89PNG\\r\\n\\x1a\\n\\x00\\xff')
  await save({ Value: `${shown}\\xfe` })
  await saved()
  assert.deepEqual(await one('HGET', 'user:1:settings', 'avatar'), { base64: 'iVBORw0KGgoA//4=' })
  await press('Add a field')
  await save({ Field: 'theme', Value: 'light' })
  await says('.edit', 'This field exists already')
  assert.equal(await one('HGET', 'user:1:settings', 'theme'), 'dark')
  quiet()
  await close()
})

test('every field of a long hash is on one page, and can be searched for', async () => {
  const { page, press, says, quiet, close } = await screen('db/0/key/stock')
  const seen = new Set()
  for (let number = 1; ; number++) {
    await says('.paged [role=status]', new RegExp(`^Page ${number}$`))
    for (const field of await page.locator('td[data-label=Field]').allTextContents()) seen.add(field)
    if (await page.getByRole('button', { name: 'Next' }).isDisabled()) break
    await press('Next')
  }
  assert.equal(seen.size, 1000)
  await page.getByLabel('Field or pattern').fill('m:777')
  await press('Find')
  await says('tbody', /^item:777x+EditRemove$/)
  quiet()
  await close()
})

test('members of sets and sorted sets are edited, and keys created, expired and renamed', async () => {
  const { page, press, says, row, save, saved, quiet, close } = await screen('db/0/key/ranking')
  await page.getByLabel('Order').selectOption('Highest score first')
  await press('Edit', row('player 119'))
  await save({ Score: '-1.5' })
  await saved()
  assert.equal(await one('ZSCORE', 'ranking', 'player 119'), '-1.5')

  await page.goto(`${lab.url(1)}#/db/5`)
  await press('New key')
  await save({ Name: 'new/..?' }, 'Continue')
  await press('Create a set')
  await save({ Member: '<b>one</b>' })
  await says('td', '<b>one</b>')
  await press('Set TTL')
  await save({ TTL: '3h' })
  await says('.summary', /TTL 3\sh/)
  await press('Edit', row('one'))
  await save({ Member: 'two' })
  await says('td', /^two$/)
  await press('Rename')
  await save({ 'New name': 'renamed' })
  await says('h1', 'renamed')
  const [members, ttl] = await redis(
    [
      ['SMEMBERS', 'renamed'],
      ['TTL', 'renamed'],
    ],
    '5',
  )
  assert.deepEqual([members, ttl > 10e3], [['two'], true])
  await press('Set TTL')
  await save({})
  await says('.summary', 'no TTL')
  quiet()
  await close()
})

test('a stream shows its groups, their consumers and their pending entries', async () => {
  const { page, press, says, row, save, saved, quiet, close } = await screen('db/0/key/orders')
  await says('tbody tr', /^billing1357/)
  await press('Details', row('billing'))
  await says('.group tbody tr', /^worker-13/)
  await press('Acknowledge')
  await save({}, 'Acknowledge')
  await saved()
  assert.equal((await one('XPENDING', 'orders', 'billing'))[0], 2)
  await press('Add an entry')
  await save({ Fields: 'item "green tea"' })
  await says('dd', 'green tea')
  await press('Next')
  await says('dl', /^order0item/)
  assert.deepEqual(await barriers(page), [])
  quiet()
  await close()
})

/** Runs a command in the database of the tests that need no prepared keys. @param {any[]} words */
const other = async (...words) => (await redis([words], '11'))[0]

test('a value that is saved over a conflict keeps the TTL that the key has then', async () => {
  const { page, press, says, save, saved, quiet, close } = await screen('db/11')
  for (const [key, ...ttl] of [['short-lived', 'EX', 600], ['lasting']]) {
    await other('SET', key, 'first', ...ttl)
    await page.goto(`${lab.url(1)}#/db/11/key/${key}`)
    await says('h1', String(key))
    await press('Edit')
    await page.locator('.edit').waitFor()
    await other('SET', key, 'theirs', 'EX', 36000)
    const expiry = await other('PEXPIRETIME', key)
    await save({ 'New value': 'mine' })
    await says('.edit', 'another client changed the key')
    assert.equal(await other('GET', key), 'theirs')
    assert.deepEqual(await barriers(page), [])
    await press('Save anyway')
    await saved()
    assert.deepEqual([await other('GET', key), await other('PEXPIRETIME', key)], ['mine', expiry])
  }
  quiet(/412/)
  await close()
})

test('an edit of a field keeps a TTL that it got meanwhile, and can overrule a conflict', async () => {
  await other('HSET', 'fields', 'name', 'first')
  const { press, says, row, save, saved, quiet, close } = await screen('db/11/key/fields')
  await press('Edit', row('first'))
  await other('HEXPIRE', 'fields', 36000, 'FIELDS', 1, 'name')
  await save({ Value: 'second' })
  await saved()
  assert.ok((await other('HTTL', 'fields', 'FIELDS', 1, 'name'))[0] > 0)
  await press('Edit', row('second'))
  await other('HSET', 'fields', 'name', 'theirs')
  await save({ Value: 'mine' })
  await says('.edit', 'another client changed this value')
  await press('Save anyway')
  await saved()
  assert.equal(await other('HGET', 'fields', 'name'), 'mine')
  quiet()
  await close()
})

test('a write whose reply is lost has an unknown outcome, and is repeated only on purpose', async () => {
  const { page, press, says, save, saved, quiet, close } = await screen('db/11')
  /** @type {Record<string, (route: import('playwright-core').Route) => Promise<void>>} */
  const losses = {
    network: (route) => route.abort(),
    proxy: (route) => route.fulfill({ status: 502, body: 'Bad Gateway' }),
    node: (route) => route.fulfill({ json: { replies: [{ error: 'UNKNOWN no reply within 10000 ms' }] } }),
    // A browser repeats a request whose connection has closed.
    browser: async (route) => route.fulfill({ response: await route.fetch() }),
  }
  for (const [key, lose] of Object.entries(losses)) {
    await other('RPUSH', key, 'a')
    await page.goto(`${lab.url(1)}#/db/11/key/${key}`)
    await says('h1', key)
    let isLost = false
    await page.route(/commands/, async (route) => {
      if (isLost || !route.request().postData()?.includes('RPUSH')) return route.fallback()
      isLost = true
      await route.fetch()
      await lose(route)
    })
    await press('Add an element')
    await save({ Element: 'job' })
    await says('.edit', 'The outcome is unknown')
    await says('td', /^job$/)
    assert.ok(await page.getByRole('button', { name: 'Save', exact: true }).isDisabled())
    assert.deepEqual(await other('LRANGE', key, 0, -1), ['a', 'job'])
    await press('Send again')
    await saved()
    assert.deepEqual(await other('LRANGE', key, 0, -1), ['a', 'job', 'job'])
  }
  quiet(/ERR_FAILED|502|504/)
  await close()
})

test('a key that changes before every request can be deleted', async () => {
  await other('SET', 'busy', 1)
  const { page, press, says, quiet, close } = await screen('db/11/key/busy')
  await page.route(/v1\/(kv|commands)/, async (route) => {
    await other('INCR', 'busy')
    await route.fallback()
  })
  await press('Delete')
  await press('Delete the key')
  await press('Delete the key anyway')
  await says('.editor', 'Deleted.')
  assert.equal(await other('EXISTS', 'busy'), 0)
  quiet(/412/)
  await close()
})

test('Enter ends the name of a key', async () => {
  const { page, press, save, saved, quiet, close } = await screen('db/11')
  await press('New key')
  await page.keyboard.type('typed')
  await page.keyboard.press('Enter')
  await press('Write a value')
  await save({ 'New value': 'two\nlines' })
  await saved()
  assert.equal(await other('GET', 'typed'), 'two\nlines')
  quiet()
  await close()
})

test('a key is not renamed to a name that cannot be opened, and its name keeps its bytes', async () => {
  await other('SET', ' line\nbreak', 'x')
  const { page, press, says, save, quiet, close } = await screen('db/11/key/%20line%0Abreak')
  await press('Rename')
  const shown = await page.getByLabel('New name').inputValue()
  await save({ 'New name': '' })
  await says('.edit', 'The key needs a name')
  await save({ 'New name': '..' })
  await says('.edit', 'cannot open a key with this name')
  await save({ 'New name': `${shown}s` })
  await says('h1', 'breaks')
  assert.equal(await other('GET', ' line\nbreaks'), 'x')
  quiet()
  await close()
})

test('a search reads a collection to its end, and lists an exact name first', async () => {
  const names = numbers(20_000).map((i) => `<${i}>`)
  await other('HSET', 'wide-hash', ...names.flatMap((name) => [name, 'x']), '1', 'x')
  await other('SADD', 'wide-set', ...names, '1')
  await other('ZADD', 'wide-zset', ...names.flatMap((name) => [0, name]), 0, '1')
  const { page, press, says, quiet, close } = await screen('db/11')
  const find = async (/** @type {string} */ text) => {
    await page.getByLabel('or pattern').fill(text)
    await press('Find')
  }
  for (const type of ['hash', 'set', 'zset']) {
    const key = `wide-${type}`
    await page.goto(`${lab.url(1)}#/db/11/key/${key}`)
    await says('h1', key)
    const [, all] = await other(`${{ hash: 'H', set: 'S', zset: 'Z' }[type]}SCAN`, key, 0, 'COUNT', 19_000)
    const late = all.findLast((/** @type {string} */ name) => name.startsWith('<'))
    await find(`${late}*`)
    await says('tbody:not(:has(tr ~ tr ~ tr))', late)
    await find('absent')
    await says('.paged [role=status]', /^No (fields|members)\.$/)
    await find('1')
    await says('tbody tr:first-child td:first-child', /^1$/)
    assert.equal(await page.locator('tbody td:first-child').getByText('1', { exact: true }).count(), 1)
  }
  quiet()
  await close()
})

test('a table says that it is behind while it is in use, and then catches up', async () => {
  await other('HSET', 'watched', 'old', 'x')
  const { page, press, says, row, quiet, close } = await screen('db/11/key/watched')
  await row('old').hover()
  await other('HSET', 'watched', 'new', 'x')
  await says('.summary', '2 elements')
  assert.equal(await page.locator('td[data-label=Field]').count(), 1)
  const notice = await page.locator('.paged').textContent()
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/outdated.png` })
  await page.mouse.move(0, 0)
  await says('td', /^new$/)
  assert.match(notice ?? '', /The key has changed/)
  // The focus stays on this button.
  await press('Reload')
  await other('HSET', 'watched', 'newer', 'x')
  await says('td', /^newer$/)
  assert.equal(await page.getByText('The key has changed').count(), 0)
  quiet()
  await close()
})

test('a TTL that ends beyond all dates is shown without one', async () => {
  await other('SET', 'far', 'x', 'EX', 9999999999999)
  const { page, says, row, quiet, close } = await screen('db/11/key/far')
  await says('.summary', 'TTL')
  assert.match((await page.locator('.summary').textContent()) ?? '', /TTL \d+\sdays$/)
  await page.goto(`${lab.url(1)}#/db/11/keys/far`)
  await says('tbody td', 'days')
  assert.equal(await row('far').locator('[title]').count(), 0)
  quiet()
  await close()
})

test('a write time that is only a lower bound is shown as one', async () => {
  await redis([['INCR', 'counted']], 'cluster')
  const { page, says, quiet, close } = await screen('db/cluster/key/counted')
  await says('.replicas li', 'written')
  assert.equal(await page.getByText('or later').count(), 0)
  // These take the fast path, whose versions keep the time of the first write.
  for (let i = 0; i < 5; i++) await redis([['INCR', 'counted']], 'cluster')
  await says('.replicas li', /written .* or later/)
  quiet()
  await close()
})

test('the console keeps the database and a transaction from line to line', async () => {
  const { page, says, quiet, close } = await screen('console/0')
  const enter = async (/** @type {string} */ line, /** @type {string | RegExp} */ reply) => {
    await page.getByRole('textbox', { name: 'Command' }).fill(line)
    await page.keyboard.press('Enter')
    await says('.log > div:last-child pre', reply)
  }
  await enter('get greeting', /^"hello"$/)
  await enter('info server', /^# Server\n/)
  await enter('select 7', /^OK$/)
  await enter('multi', 'sent with EXEC')
  await enter('set "a b" "<i>\\xff"', 'sent with EXEC')
  await enter('incrby n 9007199254740993', 'sent with EXEC')
  await enter('exec', '2) (integer) 9007199254740993')
  assert.deepEqual(await redis([['GET', 'a b']], '7'), [{ base64: 'PGk+/w==' }])
  await enter('llen n', '(error) WRONGTYPE')
  await enter('subscribe news', /use a Redis client\. Nothing was run/)
  // Playwright dismisses the question.
  await enter('flushall', /^Nothing was run/)
  await page.keyboard.press('ArrowUp')
  assert.equal(await page.getByRole('textbox', { name: 'Command' }).inputValue(), 'flushall')
  await enter('dbsize', '(integer) 2')
  quiet(/400/)
  await close()
})

test('a JSON document is an exact tree, which keeps its branches when the document changes', async () => {
  const { page, press, says, save, saved, quiet, close } = await screen('db/10/key/new')
  await press('Create a JSON document')
  await save({ Document: DOCUMENT })
  await says('.document', 'Łódź')
  assert.equal(
    (await page.locator('.document code').allTextContents()).join(' '),
    '"name" "<img src=x>" "id" 9007199254740993 "2" true "1" null "address" "city" "Łódź" "at" 0 51.75 1 19.0',
  )
  await press('{2 members}')
  await press('Edit')
  await page.locator('.edit').waitFor()
  await redis(
    [
      ['JSON.SET', 'new', '$.name', '"other"'],
      ['EXPIRE', 'new', 3600],
    ],
    '10',
  )
  await save({ Document: '1' })
  await says('.edit', 'Nothing was written')
  await says('.document', '"other"')
  assert.equal(await page.locator('.document').getByText('Łódź').isVisible(), false)
  await press('Cancel')
  await press('Edit')
  await save({ Document: '{ "b": 1, "a": 2 }' })
  await saved()
  assert.equal(await lab.command(['get', 'new', '--db', '10']), '{"b":1,"a":2}')
  assert.ok((await redis([['TTL', 'new']], '10'))[0] > 0)
  quiet()
  await close()
})

test('a JSON document of 10 MB and 127 levels is shown in parts', async () => {
  const script = `return redis.call('JSON.SET', KEYS[1], '$', '{"wide":[' .. string.rep('1,', 49999) .. '1],"deep":' ..
    string.rep('[', 126) .. '"' .. string.rep('x', 1e7) .. '"' .. string.rep(']', 126) .. '}')`
  await redis([['EVAL', script, 1, 'large']], '10')
  const { page, press, says, quiet, close } = await screen('db/10/key/large', {
    viewport: { width: 390, height: 800 },
  })
  await press('Load the document')
  await says('.document', 'at level 8')
  await page.evaluate(() => {
    const closed = () =>
      /** @type {HTMLElement | null} */ (document.querySelector('.document [aria-expanded=false]'))
    while (closed()) closed()?.click()
  })
  await says('.document button', /9\s999\s802 more characters/)
  await page.getByText(/Show more \(49\s900 left/).click()
  assert.equal(await page.locator('.document li').count(), 3 + 200 + 126)
  assert.equal(await overflow(page), 0)
  await redis([['DEL', 'large']], '10')
  quiet()
  await close()
})

test('search indexes are listed, are no keys, and answer in the console', async () => {
  const { page, press, says, quiet, close } = await screen('db/9')
  await says('[role=status]', /^3 keys/)
  await page.getByLabel('Type').selectOption({ label: 'JSON' })
  await says('[role=status]', /^2 keys/)
  // A real build is over too soon to be seen.
  await page.route(/commands/, async (route) => {
    const body = await (await route.fetch()).text()
    await route.fulfill({ body: body.replace('"indexing"},0', '"indexing"},1') })
  })
  await page.getByText('Search indexes (2)').click()
  await says('.indexes td', 'building')
  await page.unrouteAll({ behavior: 'wait' })
  await page.getByText('building').waitFor({ state: 'detached' })
  await says('.indexes tr', /^peopleJSONuser:name TEXTid NUMERIC11user:2: .*\d\sBready$/)
  await says('.indexes tr', /^<b>all<\/b>HASHall keystype TAG00/)
  await page.goto(`${lab.url(1)}#/console/9`)
  await page.getByRole('textbox', { name: 'Command' }).fill('FT.SEARCH people * NOCONTENT')
  await press('Run')
  await says('.log pre', '1) (integer) 1 2) "user:1"')
  quiet()
  await close()
})

for (const [width, colorScheme] of /** @type {const} */ ([
  [1280, 'light'],
  [1280, 'dark'],
  [390, 'light'],
  [390, 'dark'],
]))
  test(`the screens fit ${width} px and are accessible in the ${colorScheme} theme`, async () => {
    const { page, press, says, row, quiet, close } = await screen('db/0', {
      viewport: { width, height: 800 },
      colorScheme,
    })
    /** @type {Record<string, () => Promise<unknown>>} */
    const screens = {
      'db/0': async () => {
        for (const folder of ['session:', 'user:', 'user:1:']) await press(folder)
      },
      'db/0/key/user:1:profile': () => says('pre', 'Ann Lee'),
      'db/0/key/user:1:settings': async () => {
        await row('avatar').locator('summary').click()
        await press('Edit', row('theme'))
      },
      'db/0/key/orders': async () => {
        await press('Details', row('billing'))
        await says('.group button', 'Acknowledge')
      },
      'db/9': async () => {
        await page.getByText('Search indexes (2)').click()
        await says('.indexes td', 'people')
      },
      'db/9/key/user:1': () => says('.document', 'Łódź'),
      'console/0': async () => {
        await page.getByRole('textbox', { name: 'Command' }).fill('HGETALL user:1:settings\nLLEN greeting')
        await press('Run')
        await says('pre', 'WRONGTYPE')
      },
    }
    for (const [hash, prepare] of Object.entries(screens)) {
      await page.goto(`${lab.url(1)}#/${hash}`)
      await prepare()
      const path = `${process.env.SHOTS}/${hash.replace(/\W/g, '-')}-${width}-${colorScheme}.png`
      if (process.env.SHOTS) await page.screenshot({ path, fullPage: !hash.endsWith('orders') })
      assert.equal(await overflow(page), 0, hash)
      assert.deepEqual(await barriers(page), [], hash)
    }
    quiet()
    await close()
  })

test('a user who may not watch the cluster starts at the keys, is offered no changes, and sees those of others', async () => {
  await redis([
    ['ACL', 'SETUSER', 'reader', 'on', '>reader', '%R~app:*', '+@read'],
    ['SET', 'app:1', 'first'],
    ['HSET', 'app:2', 'field', 'fixed'],
  ])
  const { page, says, quiet, close } = await screen('')
  // The default user may do everything, so the page offers no login.
  await page.evaluate(() => {
    const login = { name: 'reader', authorization: `Basic ${btoa('reader:reader')}` }
    sessionStorage.setItem('login', JSON.stringify(login))
  })
  await page.reload()
  await says('tbody th', 'app:')
  assert.equal(await page.getByRole('button', { name: 'New key' }).count(), 0)
  await page.goto(`${lab.url(1)}#/db/0/key/app:2`)
  await says('td', 'fixed')
  assert.equal(await page.getByRole('button', { name: /^(Edit|Delete|Add)/, disabled: false }).count(), 0)
  await page.goto(`${lab.url(1)}#/db/0/key/app:1`)
  await says('pre', 'first')
  await says('.editor', 'You have read-only access to this key.')
  await one('SET', 'app:1', 'second')
  await says('pre', 'second')
  await page.getByRole('link', { name: 'Overview' }).click()
  await says('h1', 'You may not see the state of the cluster')
  assert.deepEqual(await barriers(page), [])
  quiet(/403/)
  await close()
})

test('each user sees and changes what its rules allow, and a password alone logs in as default', async () => {
  await redis([
    ['ACL', 'SETUSER', 'shop', 'on', '>shop', '~user:*', '+@read', '+@write', '+select'],
    ['ACL', 'SETUSER', 'watcher', 'on', '>watcher', '%R~*', '+get', '+scan', '+mds.status'],
    ['ACL', 'SETUSER', 'default', '>secret'],
  ])
  const { page, press, says, row, save, quiet, close } = await screen('db/0')
  const as = async (/** @type {string} */ name, /** @type {string} */ password) => {
    await page.getByLabel('User name').fill(name)
    await page.getByLabel('Password').fill(password)
    await page.keyboard.press('Enter')
    await says('#via', `as ${name || 'default'}`)
  }
  await as('', 'secret')
  await says('tbody th', 'greeting')
  await press('Log out')

  await as('shop', 'shop')
  await says('[role=status]', /^3 keys/)
  await page.goto(`${lab.url(1)}#/db/0/key/user:1:settings`)
  await press('Edit', row('theme'))
  await save({ Value: 'without scripts' })
  await says('td', /^without scripts$/)
  assert.equal(await page.locator('#notice').isVisible(), false)
  await page.goto(`${lab.url(1)}#/console/0`)
  await page.getByRole('textbox', { name: 'Command' }).fill('get greeting')
  await press('Run')
  await says('.log pre', 'NOPERM')
  await page.goto(`${lab.url(1)}#/db/9`)
  await page.getByText('Search indexes (1)').click()
  await says('.indexes td', 'people')
  await press('Log out')

  await as('watcher', 'watcher')
  await page.goto(`${lab.url(1)}#/db/0/key/user:2:tags`)
  await says('pre', '"<img src=x>"')
  assert.equal(await page.getByRole('button', { name: 'Delete' }).isDisabled(), true)
  await page.goto(`${lab.url(1)}#/lab/quorum`)
  await says('.trouble', 'You may not run experiments on this node')
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/watcher-lab.png` })
  quiet(/40[13]/)
  await close()
})
