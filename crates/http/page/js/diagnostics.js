// An operator's questions about the whole cluster: hot keys, big keys, slow commands, clients and disks.

import { command, h, part } from './dom.js'
import { grave } from './marks.js'
import { poll } from './poll.js'
import { bigKeys, clients, disk, hotKeys, slowLog } from './reports.js'
import { forHere } from './session.js'
import { countPause } from './usage.js'

/**
 * @typedef {import('./dom.js').Child} Child
 * @typedef {object} Tab
 * @property {string} title
 * @property {string} name  of its route under /v1, and of its command
 * @property {string} query
 * @property {(body: any) => Child} show
 * @property {(body: any) => number} pause
 */

const often = () => 2000

/** @type {Record<string, Tab>} */
const TABS = {
  hot: { title: 'Hot keys', name: 'hotkeys', query: '?limit=50', show: hotKeys, pause: often },
  big: { title: 'Big keys', name: 'bigkeys', query: '?limit=50', show: bigKeys, pause: countPause },
  slow: { title: 'Slow commands', name: 'slowlog', query: '?limit=50', show: slowLog, pause: often },
  clients: { title: 'Clients', name: 'clients', query: '?limit=200', show: clients, pause: often },
  disk: { title: 'Disk', name: 'disk', query: '', show: disk, pause: countPause },
}

/** @param {string} text @returns {HTMLElement} */
const warning = (text) => h('li', null, grave('watch'), text)

/** @param {string[]} parts @returns {import('./main.js').Screen} */
export function diagnostics([chosen = '']) {
  const tab = Object.hasOwn(TABS, chosen) ? TABS[chosen] : TABS.hot
  const links = Object.entries(TABS).map(([address, one]) =>
    h('a', { href: `#/diagnostics/${address}`, 'aria-current': one === tab && 'page' }, one.title),
  )
  const warnings = part('ul', { class: 'missing', 'aria-live': 'polite' })
  const report = part('div', { class: 'report' })
  report.say(null, () => h('p', { class: 'empty' }, 'Loading…'))

  /** @param {{missing: import('./usage.js').Missing[]} | null} body @param {Error | null} error @returns {void} */
  function show(body, error) {
    const missing = body?.missing.map(({ node, reason }) => `${node} is missing from this report: ${reason}.`)
    const texts = missing ?? [`This report could not be loaded: ${error?.message}.`]
    warnings.say(texts, () => texts.map(warning))
    // New rows would take the focus from a keyboard, and the selection from text that is being copied.
    const selection = getSelection()
    const isSelected = selection?.isCollapsed === false && report.root.contains(selection.anchorNode)
    if (body && (isSelected || report.root.querySelector(':focus-visible'))) return
    report.say(body ?? 'none', () => body && tab.show(body))
  }

  return {
    root: h(
      'div',
      { class: 'diagnostics' },
      h('h1', null, 'Diagnostics'),
      h('nav', { class: 'tabs', 'aria-label': 'Reports' }, links),
      warnings.root,
      report.root,
      h('p', { class: 'dim' }, 'In a terminal: ', command(forHere(`mydatastore ${tab.name}`))),
    ),
    close: poll(`/v1/${tab.name}${tab.query}`, tab.pause, show),
  }
}
