// What the tests of the course do in a browser, on a node and on the static site.

/** @typedef {import('playwright-core').Page} Page */

/** Goes through an experiment, each step by a click and a key that leads to its end. @param {Page} page */
export async function hurry(page) {
  const stands = page.locator('.steps .next.main, .learnt').first()
  const plays = page.locator('.transport .play').filter({ hasText: 'Pause' })
  await page.locator('.guess input').first().check()
  for (let step = await page.locator('.steps li').count(); step > 0; step--) {
    await page.locator('.steps .next.main').click()
    await plays.or(stands).first().waitFor()
    await page.keyboard.press('End')
    await stands.waitFor()
  }
  await page.locator('.learnt').waitFor()
}

/** Follows every link from the course's contents, and returns the addresses that do not open. @param {Page} page */
export async function deadEnds(page) {
  const [found, dead] = [new Set(['#/lab/']), /** @type {string[]} */ ([])]
  for (const address of found) {
    await page.evaluate((hash) => {
      document.querySelector('main')?.replaceChildren()
      // At once: until the page hears of the new address, a report of the cluster would bring the old screen back.
      history.pushState(null, '', hash)
      dispatchEvent(new HashChangeEvent('hashchange'))
    }, address)
    await page.locator('main :is(h1, .empty)').first().waitFor()
    const trouble = page.locator('main .trouble:visible, main .empty, main h1:has-text("There is no such")')
    const heading = /^#\/lab\/learn\/.+\/(.+)/.exec(address)?.[1]
    const hasHeading = !heading || (await page.locator(`[data-anchor="${heading}"]`).count()) > 0
    if ((await trouble.count()) > 0 || !hasHeading) dead.push(address)
    const links = page.locator('main a[href^="#"]')
    for (const href of await links.evaluateAll((all) => all.map((a) => a.getAttribute('href') ?? '')))
      found.add(href)
  }
  return dead
}
