// A JSON document as a collapsible tree. Names and values are pieces of the stored text, so they are exact. Only open
// branches have elements, and long ones are shown in parts.

import { bytes, count, h, plural } from '../dom.js'
import { textOf } from '../value.js'
import { Outline } from './outline.js'
import { viewer } from './viewer.js'

const ROWS = 100 // children that are added to a branch at a time
const OPENED_ROWS_MAX = 40 // branches open by themselves while the tree has no more rows
const INDENTED_LEVELS_MAX = 8
const LETTERS_MAX = 200 // of a name or a value, at first
const MORE_LETTERS = 20_000

const CHANGED = 'The document has changed.'

/** @typedef {import('./outline.js').Child} Child */
/** @typedef {Map<string, number>} Choices by path, how many children the user wants to see: 0 for a closed branch */

/** @param {string} text @param {import('./outline.js').Span} span @param {string} kind */
function piece(text, { start, end }, kind) {
  const code = h('code', { class: kind })
  const more = h('button', { type: 'button', class: 'bare', onclick: () => extend(MORE_LETTERS) })
  let at = start
  /** @param {number} letters */
  function extend(letters) {
    let to = Math.min(end, at + letters)
    if ((text.codePointAt(to - 1) ?? 0) > 0xffff) to++
    code.append(h('span', null, text.slice(at, to)))
    at = to
    more.textContent = `… ${plural(end - at, 'more character')}`
    more.hidden = at === end
  }
  extend(LETTERS_MAX)
  return [code, at < end && more]
}

/** @param {Outline} outline @param {Choices} choices */
function tree(outline, choices) {
  const { text } = outline
  let rows = 0

  /** @param {Child} value @param {number | null} index @param {string} above the parent's path @param {number} level */
  function row(value, index, above, level) {
    const { name } = value
    const label = index !== null && [
      name ? piece(text, name, 'member-name') : h('code', { class: 'dim' }, index),
      ': ',
    ]
    if (!outline.length(value))
      return h('li', null, label, piece(text, value, text[value.start] === '"' ? 'text' : 'literal'))
    const step = name && name.end - name.start <= LETTERS_MAX ? text.slice(name.start, name.end) : index
    return h('li', null, label, branch(value, `${above}/${step}`, level))
  }

  /** @param {Child} value @param {string} path @param {number} level @returns {HTMLElement[]} */
  function branch(value, path, level) {
    const length = outline.length(value)
    const children = outline.children(value)
    const isFlat = level >= INDENTED_LEVELS_MAX
    const list = h('ul')
    const toggle = h(
      'button',
      { type: 'button', class: 'bare', onclick: () => choose(body.hidden ? Math.max(made, ROWS) : 0) },
      text[value.start] === '{' ? `{${plural(length, 'member')}}` : `[${plural(length, 'element')}]`,
      isFlat && ` at level ${level}`,
    )
    const more = h('button', { type: 'button', class: 'bare', onclick: () => choose(made + ROWS) })
    const body = h('div', { class: !isFlat && 'indented' }, list, more)
    let made = 0

    /** @param {number} wanted */
    function show(wanted) {
      const until = Math.min(wanted, length)
      rows += Math.max(0, until - made)
      while (made < until) list.append(row(children.next().value, made++, path, level + 1))
      body.hidden = !wanted
      toggle.setAttribute('aria-expanded', String(wanted > 0))
      more.hidden = made === length
      more.textContent = `Show more (${count(length - made)} left)`
    }

    /** @param {number} wanted */
    function choose(wanted) {
      choices.set(path, wanted)
      show(wanted)
    }

    const opens = level === 0 || (!isFlat && rows + length <= OPENED_ROWS_MAX)
    if (opens && !choices.has(path)) choices.set(path, ROWS)
    show(choices.get(path) ?? 0)
    return [toggle, body]
  }

  return h('ul', { class: 'document', tabindex: '0' }, row(outline.root, null, '', 0))
}

/**
 * The document at a key. Its branches stay as they are when it changes.
 * @param {() => Promise<Response>} read
 * @param {() => number | false} largeSize its size, if it is so large that it is loaded only on request
 * @param {() => string | undefined} version the newest that the key is known to have
 */
export function documentView(read, largeSize, version) {
  /** @type {Choices} */
  const choices = new Map()
  const said = h('span', { class: 'dim', role: 'status' })
  const button = h('button', { type: 'button', onclick: load }, 'Load the document')
  const controls = h('div', { class: 'controls', hidden: true }, said, button)
  const body = h('div')
  let latest = 0
  /** The version that was last loaded or offered. @type {string | undefined} */
  let noticed

  /** @param {string} text */
  function offer(text) {
    said.textContent = text
    controls.hidden = !text
  }

  async function load() {
    const mine = ++latest
    if (!controls.hidden) offer('Loading…')
    try {
      const answer = await read()
      const value = new Uint8Array(await answer.arrayBuffer())
      if (mine !== latest) return
      const made = tree(new Outline(textOf(value) ?? ''), choices)
      const format = body.querySelector('[aria-pressed=true]')?.textContent ?? undefined
      body.replaceChildren(viewer(value, value.length, { tree: made, format }))
      if (said.textContent !== CHANGED) offer('')
    } catch (error) {
      if (mine === latest) offer(`The request failed: ${/** @type {Error} */ (error).message}.`)
    }
  }

  function refresh() {
    if (noticed === version()) return
    noticed = version()
    const size = largeSize()
    if (size) offer(latest ? CHANGED : `The document has ${bytes(size)}.`)
    else load()
  }

  refresh()
  return { root: h('div', { class: 'paged' }, controls, body), refresh }
}
