// A headless Chromium that complains: whatever the page writes to the console as an error, throws, or is refused by its
// content policy fails the test that opened it.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { chromium } from 'playwright-core'
import { chromium as installed } from './installed.js'

/** No calls to anybody but the page's own server. */
const QUIET = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
]

export const launch = () => chromium.launch({ executablePath: installed(), args: QUIET })

/** @typedef {import('playwright-core').Page} Page */

/**
 * Opens a page, and gives it back with what it complained of since the last time that one looked.
 * @param {import('playwright-core').Browser} browser @param {string} url
 * @param {import('playwright-core').BrowserContextOptions} [options]
 */
export async function open(browser, url, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options })
  const page = await context.newPage()
  /** @type {string[]} */
  let complaints = []
  page.on('console', (message) => {
    if (message.type() === 'error' || message.type() === 'warning') complaints.push(message.text())
  })
  page.on('pageerror', (error) => complaints.push(String(error)))
  await page.goto(url)
  return {
    page,
    /** @param {RegExp} [expected] complaints that belong to what was done */
    quiet(expected) {
      const found = complaints.filter((text) => !expected?.test(text))
      complaints = []
      assert.deepEqual(found, [])
    },
    close: () => context.close(),
  }
}

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

/** What keeps people with disabilities from using the page as it is now. @param {Page} page @returns {Promise<string[]>} */
export async function barriers(page) {
  await page.evaluate(axe)
  return page.evaluate(async () => {
    const { axe } = /** @type {any} */ (globalThis)
    // axe throws if it computes the selector of an element that the page has added during the audit.
    const { violations } = await axe.run(document, { selectors: false })
    return violations.flatMap((/** @type {any} */ { id, nodes }) =>
      nodes.map((/** @type {any} */ node) => `${id}: ${node.html.slice(0, 200)} (${node.any[0]?.message})`),
    )
  })
}

/** How many pixels the page is wider than its window. @param {Page} page */
export const overflow = (page) =>
  page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth)
