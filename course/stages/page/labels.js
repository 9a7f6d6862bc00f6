// Keeps the labels of the ring apart. A student's design may have any number of messages in flight, with any names.

import { s } from '../../../crates/http/page/js/dom.js'

const DOT_RADIUS = 5

/** @param {DOMRect} a @param {DOMRect} b */
const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom

/** Draws a message as a dot if its label would cover other text. Older messages keep theirs. @param {Element} ring */
export function thinOutLabels(ring) {
  const fixed = ring.querySelectorAll('.who, .peer .note, .asker')
  const taken = [...fixed].map((part) => part.getBoundingClientRect())
  const crowded = []
  for (const token of ring.querySelectorAll('.token:has(text)')) {
    const box = token.getBoundingClientRect()
    if (taken.some((other) => overlap(box, other))) crowded.push(token)
    else taken.push(box)
  }
  // Changes come after all measurements, so that the browser lays the page out once.
  for (const token of crowded) {
    token.replaceChildren(s('circle', { r: DOT_RADIUS }))
    token.parentElement?.prepend(token)
  }
}
