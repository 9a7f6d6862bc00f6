// The screens of one keyspace: `#/db/0` lists its keys, `#/db/0/keys/SEARCH` some of them, `#/db/0/key/KEY` shows one.

import { KEYSPACES, remember } from './data/keyspaces.js'
import { h } from './dom.js'
import { keyScreen } from './key.js'
import { keysScreen } from './keys.js'

/** @param {string[]} parts @param {string} address */
export function db([name = '', screen], address) {
  if (!KEYSPACES.includes(name)) {
    const back = h('a', { href: '#/keys' }, 'Back to the keys')
    return { root: h('div', null, h('h1', null, 'There is no such database.'), h('p', null, back)) }
  }
  remember(name)
  const rest = address.split('/').slice(2).join('/')
  return screen === 'key' ? keyScreen(name, rest) : keysScreen(name, rest)
}
