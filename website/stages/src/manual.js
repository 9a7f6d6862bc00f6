// The texts of the page. They are the sections of docs/learn/build-your-own.md, so they are written only once.

import { h } from '../../../crates/http/page/js/dom.js'
import { parse, textOf } from '../../../crates/http/page/js/lab/markdown.js'

/**
 * @import { Mark, Piece } from '../../../crates/http/page/js/lab/markdown.js'
 * @typedef {{number: number, title: string, text: Mark[]}} Stage
 */

const REFERENCE = ['What a node can do', 'Requests and responses', 'The rules']

/** The manual spells the calls as Python does. @param {string} text */
export const inJavaScript = (text) =>
  text.replace(/\b(ctx\.\w+|on)_(\w)/g, (_, start, letter) => start + letter.toUpperCase())

/** Each section with its heading. @type {Mark[][]} */
const sections = []
for (const mark of parse(inJavaScript(ASSETS.manual))) {
  if (mark.tag === 'h2') sections.push([])
  // A paragraph that begins like this is about the other languages.
  if (!textOf(mark).startsWith('The names below')) sections.at(-1)?.push(mark)
}

/** @type {Stage[]} */
export const stages = sections.flatMap(([heading, ...text]) => {
  const [, number, title] = /^Stage (\d+): (.*)/.exec(textOf(heading)) ?? []
  return title ? [{ number: Number(number), title, text }] : []
})

export const reference = sections.filter(([heading]) => REFERENCE.includes(textOf(heading))).flat()

/** @param {Piece} piece @returns {Node | string} */
export function render(piece) {
  if (typeof piece === 'string') return piece
  const children = piece.children.map(render)
  if (piece.tag !== 'a') return h(/** @type {keyof HTMLElementTagNameMap} */ (piece.tag), null, children)
  const [, page, anchor] = /^([\w-]+)\.md(.*)/.exec(piece.to ?? '') ?? []
  if (!page) return h('span', null, children)
  return h('a', { href: `../docs/learn/${page}.html${anchor}`, target: '_blank' }, children)
}
