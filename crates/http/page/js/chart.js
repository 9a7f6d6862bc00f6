// One figure over time. The scale starts at zero, a minute without data is a gap, and pointing reads a value.

import { h, s } from './dom.js'

/**
 * @typedef {{at_ms: number} & Record<string, number | null>} Point
 * @typedef {object} Curve
 * @property {string} title
 * @property {string} field
 * @property {(value: number) => string} format
 * @property {(peak: number) => number} [unit] the value that `format` shows as 1, at this magnitude
 * @property {boolean} [isBad] any value above zero is trouble
 * @property {boolean} [isReserve] the lowest value is the worst
 */

export const MINUTE = 60e3
const HEIGHT = 100

/** @param {number} ms @returns {string} */
const time = (ms) =>
  new Date(ms).toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })

/** The top of a scale: a round number of units whose half is whole. @param {number} peak @param {number} unit @returns {number} */
export function ceiling(peak, unit) {
  const units = Math.max(2, peak / unit)
  const power = 10 ** Math.floor(Math.log10(units))
  const step = [1, 2, 3, 4, 5, 6, 8].find((one) => one * power >= units && (one * power) % 2 === 0)
  return (step ?? 10) * power * unit
}

/**
 * @param {Curve} curve @param {Point[]} points the oldest first @param {number[]} marks times to flag
 * @param {number} from @param {number} to @returns {HTMLElement}
 */
export function chart({ title, field, format, unit, isBad, isReserve }, points, marks, from, to) {
  const x = (/** @type {number} */ ms) => (ms - from) / MINUTE
  const width = x(to)
  /** By minute. @type {Map<number, number>} */
  const values = new Map(
    points.flatMap(({ at_ms, [field]: value }) => (value === null ? [] : [[x(at_ms), value]])),
  )
  const peak = Math.max(0, ...values.values())
  const top = ceiling(peak, unit?.(peak) ?? 1)
  let [line, area] = ['', '']
  for (const [minute, value] of values) {
    const y = (HEIGHT * (1 - value / top)).toFixed(1)
    const begins = !values.has(minute - 1)
    line += `${begins ? 'M' : 'L'}${minute} ${y}h1`
    area += `${begins ? `M${minute} ${HEIGHT}` : ''}V${y}h1${values.has(minute + 1) ? '' : `V${HEIGHT}Z`}`
  }
  const [reading, when, cursor] = [h('b'), h('span', { class: 'dim' }), s('path', { class: 'cursor' })]

  /** @param {number} [pointed] the latest minute, if none @returns {void} */
  function read(pointed) {
    const minute = pointed ?? x(points[points.length - 1].at_ms)
    const value = values.get(minute)
    reading.textContent = value === undefined ? '–' : format(value)
    when.textContent = `at ${time(from + minute * MINUTE)}`
    cursor.setAttribute('d', pointed === undefined ? '' : `M${minute + 0.5} 0V${HEIGHT}`)
  }

  /** A pixel can cover several minutes, and the highest is the one that is seen. @param {PointerEvent} event @returns {void} */
  function point({ clientX }) {
    const box = drawing.getBoundingClientRect()
    const first = Math.floor(((clientX - box.left) / box.width) * width)
    const covered = Array.from({ length: Math.ceil(width / box.width) }, (_, i) => first + i)
    read(covered.sort((a, b) => (values.get(b) ?? -1) - (values.get(a) ?? -1))[0])
  }

  const extreme = isReserve ? `lowest ${format(Math.min(...values.values()))}` : `peak ${format(peak)}`
  const worst = values.size ? extreme : 'no data'
  const drawing = s(
    'svg',
    {
      class: 'curve',
      viewBox: `0 0 ${width} ${HEIGHT}`,
      preserveAspectRatio: 'none',
      role: 'img',
      'aria-label': `${title}: ${worst}`,
      onpointermove: point,
      onpointerdown: point,
      onpointerleave: () => read(),
    },
    s('path', { class: 'levels', d: `M0 0H${width}M0 ${HEIGHT / 2}H${width}` }),
    s('path', { class: 'flags', d: marks.map((ms) => `M${x(ms)} 0V${HEIGHT}`).join('') }),
    s('path', { class: 'under', d: area }),
    s('path', { class: 'line', d: line }),
    cursor,
  )
  read()
  const ticks = [0, 1, 2, 3, 4].map((i) => h('span', null, time(from + ((to - from) * i) / 4)))
  const levels = [format(top), format(top / 2), '0'].map((text) => h('span', null, text))
  return h(
    'div',
    { class: `figure chart ${isBad && peak ? 'bad' : ''}` },
    h('h2', null, title),
    h('p', { class: 'reading' }, reading, when, h('span', { class: 'dim' }, worst)),
    h('p', { class: 'scale', 'aria-hidden': 'true' }, levels),
    drawing,
    h('p', { class: 'axis', 'aria-hidden': 'true' }, ticks),
  )
}
