// What stands above all screens: who answers, who asks, and whether the node that serves this page is gone.

import { h } from './dom.js'
import { session } from './session.js'

/** @typedef {import('./watch.js').Watch} Watch */

const button = (/** @type {string} */ text, /** @type {() => void} */ onclick) =>
  h('button', { type: 'button', onclick }, text)

/** Who may not do everything is offered to log in as somebody else. @param {HTMLElement} root @param {Watch} watch */
export function who(root, { model }) {
  const { via, may } = model ?? {}
  const user = session.name
  const isFree = may?.administer && may.read && may.write
  const key = JSON.stringify([via, user, isFree, session.refused])
  if (root.dataset.key === key) return
  root.dataset.key = key
  const name = (/** @type {string} */ before, /** @type {string} */ name) =>
    h('span', null, before, h('strong', null, name))
  root.replaceChildren(
    ...(via ? [name('via ', via)] : []),
    ...(user ? [name('as ', user), button('Log out', () => session.forget())] : []),
    ...(!user && via && !isFree && !session.refused ? [button('Log in', () => session.refuse(true))] : []),
  )
}

/** What the node said last stays, and so does the way to the others. @param {HTMLElement} root @param {Watch} watch */
export function notice(root, { model, error, isForbidden }) {
  const text =
    error && !session.refused
      ? `${model?.via ?? 'The node'} ${error}. ${model ? 'The page shows its last report. ' : ''}`
      : ''
  if (root.dataset.text === text) return
  root.dataset.text = text
  root.classList.toggle('forbidden', isForbidden)
  const others = (model?.nodes ?? []).filter((n) => n.here && n.name !== model?.via && n.http).slice(0, 6)
  const links = others.map((n) => [
    ' ',
    h('a', { href: `${location.protocol}//${n.http}/`, rel: 'noreferrer' }, n.name),
  ])
  const more = others.length ? h('span', null, 'Try another node:', links) : 'The page keeps retrying.'
  root.replaceChildren(...(text ? [h('strong', null, text), more] : []))
  document.body.classList.toggle('stale', Boolean(text && model))
}
