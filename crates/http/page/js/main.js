// Which screen is shown, and what it is told. Addresses are #/..., so each view is a link, and the node serves one
// page. A screen is a module of the route's name with a function of that name:
//   overview(parts, address) => {root, waits?, update?(model), close?()}
// `parts` is the address behind the name, split at slashes and decoded; `address` is the same as it stands there.
// A screen that `waits` is shown once something is known of the cluster, so not to a user who may not watch it.

import { h } from './dom.js'
import { notice, who } from './header.js'
import { login } from './login.js'
import './overview.js' // wanted first, as a rule: so it comes with the rest
import { session } from './session.js'
import { themes } from './theme.js'
import { Watch } from './watch.js'

/** Each route, and the one whose link in the navigation is marked for it. */
const ROUTES = {
  overview: '',
  node: '',
  plan: '',
  history: 'history',
  keys: 'keys',
  key: 'keys',
  db: 'keys',
  console: 'console',
  settings: 'settings',
  diagnostics: 'diagnostics',
  lab: 'lab',
}

/** @typedef {import('./model.js').Model} Model */
/** @typedef {{root: Element, waits?: boolean, update?: (model: Model) => void, close?: () => void}} Screen */

const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id))
const main = element('main')
const loading = h('p', { class: 'empty' }, 'Loading…')
const forbidden = h(
  'div',
  null,
  h('h1', null, 'You may not see the state of the cluster.'),
  h('p', null, h('a', { href: '#/keys' }, 'Go to the keys')),
)

/** @type {{path: string, screen?: Screen} | null} */
let shown = null
/** Whether the user has not gone anywhere since the page was opened, or since the login. */
let hasJustArrived = true

const watch = new Watch(tell)

const path = () => location.hash.replace(/^#\/?/, '').split('?')[0]

const decoded = (/** @type {string} */ part) => {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

/** @param {string} name @param {string} address @returns {Promise<Screen>} */
async function open(name, address) {
  if (!Object.hasOwn(ROUTES, name)) {
    const back = h('a', { href: '#/' }, 'Back to the overview')
    return { root: h('div', null, h('h1', null, 'Page not found.'), h('p', null, back)) }
  }
  const module = await import(`./${name}.js`)
  return module[name](address ? address.split('/').map(decoded) : [], address)
}

/** Shows what the address names. @param {boolean} moved whether somebody went there just now */
async function show(moved) {
  const now = path()
  if (shown?.path === now) return
  shown?.screen?.close?.()
  const mine = (shown = /** @type {{path: string, screen?: Screen}} */ ({ path: now }))
  const [name, ...rest] = now.split('/')
  const route = name || 'overview'
  let screen
  try {
    screen = await open(route, rest.join('/'))
  } catch (error) {
    const again = h('button', { type: 'button', onclick: () => location.reload() }, 'Reload')
    screen = {
      root: h('div', null, h('p', { class: 'empty' }, `This screen could not be loaded: ${error}. `), again),
    }
  }
  if (shown !== mine) return screen.close?.()
  mine.screen = screen
  mark(route)
  fill()
  if (moved) {
    main.focus({ preventScroll: true })
    scrollTo(0, 0)
  }
}

/** Says where one is: in the navigation, and for the style sheets. @param {string} route */
function mark(route) {
  const at = `#/${/** @type {Record<string, string>} */ (ROUTES)[route] ?? route}`
  for (const link of element('nav').querySelectorAll('a')) {
    if (link.getAttribute('href') === at) link.setAttribute('aria-current', 'page')
    else link.removeAttribute('aria-current')
  }
  document.body.dataset.screen = route
}

/** There are new figures, or none come any more. */
function tell() {
  who(element('via'), watch)
  notice(element('notice'), watch)
  if (!session.refused) fill()
}

/** Gives the screen what is known. Until then one that cannot do without says that it waits. */
function fill() {
  const screen = shown?.screen
  if (!screen) return
  if (screen.waits && !watch.model) {
    if (watch.isForbidden && hasJustArrived && !path()) return location.replace('#/keys')
    const placeholder = watch.isForbidden ? forbidden : loading
    if (!placeholder.isConnected) main.replaceChildren(placeholder)
    return
  }
  if (watch.model) screen.update?.(watch.model)
  if (!screen.root.isConnected) main.replaceChildren(screen.root)
  document.title = `${main.querySelector('h1')?.textContent || 'MyDataStore'} · MyDataStore`
}

/** Somebody else asks from now on, or has to log in: then the form takes the place of all screens. */
function changed() {
  shown?.screen?.close?.()
  shown = null
  hasJustArrived = true
  watch.restart()
  if (session.refused) {
    shown = { path: '\nlogin' }
    mark('login')
    main.replaceChildren(login())
    main.querySelector('input')?.focus()
    document.title = 'Log in · MyDataStore'
  } else show(true)
  tell()
}

element('skip').addEventListener('click', () => main.focus())
addEventListener('hashchange', () => {
  hasJustArrived = false
  if (!session.refused) show(true)
})
session.addEventListener('change', changed)

themes(element('theme'))
show(false)
watch.restart()
