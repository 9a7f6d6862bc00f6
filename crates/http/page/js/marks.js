// The one sign that is on every screen: a replica, and what it has. Shape first, colour second.

import { h, s } from './dom.js'

/** @type {Record<string, string>} */
const WORDS = {
  newest: 'has the newest version',
  older: 'has an older version',
  none: 'has no record',
  away: 'is unreachable',
  asked: 'has not answered',
}

/** The sign alone, within a drawing, around (0, 0). @param {string} kind */
export function sign(kind, r = 5) {
  const g = s('g', { class: `sign ${kind}` })
  const arm = r * 0.8,
    round = r - 0.75
  if (kind === 'away')
    g.append(s('path', { d: `M${-arm} ${-arm}L${arm} ${arm}M${arm} ${-arm}L${-arm} ${arm}` }))
  else g.append(s('circle', { r: round }))
  if (kind === 'older')
    g.append(s('path', { class: 'half', d: `M0 ${-round}A${round} ${round} 0 0 0 0 ${round}Z` }))
  return g
}

/** A row of signs with its meaning for a screen reader. @param {string[]} kinds @param {string} [label] */
export function signs(kinds, label, r = 6) {
  const step = r * 2 + 3
  const width = kinds.length * step,
    height = r * 2 + 2
  const svg = s('svg', {
    class: 'signs',
    width: `${width / 16}rem`,
    height: `${height / 16}rem`,
    viewBox: `${-r - 1} ${-r - 1} ${width} ${height}`,
    role: 'img',
    'aria-label': label ?? kinds.map((kind) => WORDS[kind]).join(', '),
  })
  kinds.forEach((kind, i) => {
    const one = sign(kind, r)
    one.setAttribute('transform', `translate(${i * step} 0)`)
    svg.append(one)
  })
  return svg
}

/** "2 of 3" as signs: so many here, the others away. @param {number} here @param {number} of @param {number} [r] */
export const quorum = (here, of, r) =>
  signs(
    [...Array(of)].map((_, i) => (i < here ? 'newest' : 'away')),
    `${here} of ${of} replicas`,
    r,
  )

/** @type {Record<string, {word: string, solid: boolean, d: string}>} */
const LEVELS = {
  well: { word: 'All is well', solid: false, d: 'M3 8.5L6.5 12L13 4.5' },
  note: { word: 'Note', solid: true, d: 'M8 3.5a4.5 4.5 0 1 1 0 9a4.5 4.5 0 1 1 0-9Z' },
  watch: { word: 'Needs attention', solid: true, d: 'M8 1.5L15 14H1Z' },
  stop: { word: 'Critical', solid: true, d: 'M5 1H11L15 5V11L11 15H5L1 11V5Z' },
}

/** How grave something is: a shape and a word, never a colour alone. @param {string} level */
export function grave(level) {
  const { word, solid, d } = LEVELS[level]
  return h(
    'span',
    { class: `grave ${level}` },
    s(
      'svg',
      { viewBox: '0 0 16 16', role: 'img', 'aria-label': word },
      s('path', { class: solid && 'solid', d }),
    ),
  )
}
