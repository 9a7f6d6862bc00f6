// A cluster with users asks who one is. The form sends nothing by itself: see session.js.

import { h } from './dom.js'
import { session } from './session.js'

export function login() {
  const name = h('input', {
    id: 'user',
    autocomplete: 'username',
    spellcheck: 'false',
    autocapitalize: 'none',
    placeholder: 'default',
  })
  const password = h('input', {
    id: 'password',
    type: 'password',
    autocomplete: 'current-password',
    required: true,
  })
  const enter = h('button', { class: 'main' }, 'Log in')
  const said = h('p', { class: 'said', role: 'alert' })
  if (session.login) {
    name.value = session.login.name
    said.textContent = 'Your saved login was refused. Log in again.'
  }

  async function submit(/** @type {Event} */ event) {
    event.preventDefault()
    enter.disabled = true
    said.textContent = ''
    try {
      await session.enter(name.value.trim() || 'default', password.value)
    } catch (error) {
      said.textContent = /** @type {Error} */ (error).message
      password.select()
    }
    enter.disabled = false
  }

  return h(
    'form',
    { class: 'login', onsubmit: submit },
    h('h1', null, 'Log in'),
    h(
      'p',
      { class: 'dim' },
      'Use the same user name and password as for a Redis client. If you have only a password, leave the name empty.',
    ),
    h('label', { for: 'user' }, 'User name', name),
    h('label', { for: 'password' }, 'Password', password),
    said,
    enter,
    session.isChoice &&
      h('button', { type: 'button', onclick: () => session.forget() }, 'Continue without logging in'),
    h(
      'p',
      { class: 'dim small' },
      'The login is stored until you close this tab. ',
      location.protocol === 'https:'
        ? ''
        : 'This connection is not encrypted: the password could be read on the network.',
    ),
  )
}
