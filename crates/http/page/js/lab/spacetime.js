// Time as space: a line for each node, a slanted line for each message, silences folded. It is the lab's clock too: one
// drags its hand, or moves it by keys. All that the run has is drawn once; what has not happened yet is cut off.

import { s, span } from '../dom.js'
import { family, isShown } from './flights.js'

/**
 * @typedef {import('./types.js').Happening} Happening @typedef {import('./folds.js').Folds} Folds
 * What is drawn: `until` is how far the events go, `marks` are moments with a name.
 * @typedef {{
 *   events: Happening[], until: number, folds: Folds, key: string, layer: string, total: number, marks: {at: number, text: string}[],
 * }} Run
 */

const LANE = 20,
  TOP = 52,
  LEFT = 62
/** The sign of a step at the left edge reaches so far beyond it, pixels. */
const BEYOND = 11
/** How wide a typical message is at least, pixels. */
const STEP = 44
/** The share of the width that shows the past: after the view has followed the hand, and after `frame`. */
const PAST_SHARE = { followed: 0.35, framed: 0.89 }

/** The diagrams made so far. Each needs ids of its own, because a screen may show two. */
let made = 0

/** @param {(time: number) => void} seek */
export function spacetime(seek) {
  const id = ++made
  const past = s('g', { 'clip-path': `url(#past${id})` }),
    future = s('use', { href: `#happened${id}`, class: 'later', 'clip-path': `url(#future${id})` })
  const happened = s('g', { id: `happened${id}` }),
    axis = s('g'),
    names = s('g')
  const before = s('rect', { y: 0, height: 999 }),
    after = s('rect', { y: 0, height: 999 }),
    plot = s('rect', { x: LEFT - BEYOND, y: 0, height: 999 })
  const hand = s(
    'g',
    { class: 'hand' },
    s('path', { class: 'needle' }),
    s('path', { class: 'grip', d: 'M-6 35H6V42L0 48L-6 42Z' }),
  )
  const root = s(
    'svg',
    {
      class: 'spacetime',
      tabindex: 0,
      role: 'slider',
      'aria-label': 'Time',
      'aria-valuemin': 0,
      'aria-valuenow': 0,
    },
    s(
      'defs',
      null,
      s('clipPath', { id: `past${id}` }, before),
      s('clipPath', { id: `future${id}` }, after),
      s('clipPath', { id: `plot${id}` }, plot),
    ),
    s('g', { 'clip-path': `url(#plot${id})` }, axis, past, future),
    names,
    hand,
  )
  past.append(happened)

  /** @type {Run} */
  let run
  let from = 0,
    width = 900,
    holds = false
  /** The stretch of folded time that is enlarged to the whole width, if it would be narrower. */
  let framed = Infinity
  const scale = () => Math.max(STEP / run.folds.quiet, (width - LEFT) / framed)
  const x = (/** @type {number} */ t) => LEFT + (run.folds.place(t) - from) * scale()
  const height = () => TOP + LANE * (run.total + 1) + 4
  const reach = () => (width - LEFT) / scale()

  const drag = (/** @type {PointerEvent} */ event) => {
    const place = from + (event.clientX - root.getBoundingClientRect().left - LEFT) / scale()
    seek(Math.max(0, run.folds.time(Math.max(0, place))))
  }
  root.addEventListener('pointerdown', (event) => {
    root.setPointerCapture(event.pointerId)
    holds = true
    drag(event)
  })
  root.addEventListener('pointermove', (event) => {
    if (holds) drag(event)
  })
  for (const kind of /** @type {const} */ (['pointerup', 'pointercancel']))
    root.addEventListener(kind, () => {
      holds = false
    })

  /** Draws all that the run has around the window. */
  function paint() {
    root.setAttribute('viewBox', `0 0 ${width} ${height()}`)
    root.setAttribute('height', String(height()))
    plot.setAttribute('width', String(width - LEFT + BEYOND))
    const [start, end] = [run.folds.time(from), Math.min(run.until, run.folds.time(from + reach()))]
    names.replaceChildren(
      ...lanes(run.total).map((lane) =>
        s('text', { class: 'lanename', x: 0, y: middle(lane) + 4 }, lane ? `node ${lane}` : 'client'),
      ),
    )
    axis.replaceChildren(...scaleOf(run, start, end, x, height(), scale()))
    happened.replaceChildren(...lines(run, start, end, x))
  }

  return {
    root,
    /** Another run, or more of the same. @param {Run} next */
    show(next) {
      run = next
      if (width > 0) paint()
    },
    /** Shows what has led to `end`, from `start` on if that fits. @param {number} start @param {number} end */
    frame(start, end) {
      const { folds } = run
      width = root.clientWidth || width
      framed = (folds.place(end) - folds.place(start)) / PAST_SHARE.framed || Infinity
      from = Math.max(0, folds.place(end) - reach() * PAST_SHARE.framed)
      paint()
    },
    /** @param {number} at @param {number} seen the latest moment that was looked at @param {string} text what happens there */
    draw(at, seen, text) {
      const wide = root.clientWidth || 900
      const place = run.folds.place(at)
      const out = !holds && (place > from + reach() * 0.9 || place < from)
      if (out) from = Math.max(0, place - reach() * PAST_SHARE.followed)
      if (out || wide !== width) {
        width = wide
        paint()
      }
      const now = x(at),
        then = x(seen)
      before.setAttribute('width', String(Math.max(0, now)))
      after.setAttribute('x', now.toFixed(1))
      after.setAttribute('width', Math.max(0, then - now).toFixed(1))
      hand.setAttribute('transform', `translate(${now.toFixed(1)} 0)`)
      hand.firstElementChild?.setAttribute('d', `M0 40V${height()}`)
      root.setAttribute('aria-valuemax', String(Math.ceil(seen)))
      root.setAttribute('aria-valuenow', String(Math.round(at)))
      root.setAttribute('aria-valuetext', `${span(at)}. ${text}`)
    },
  }
}

/** The client's line is the first. @param {number} total */
const lanes = (total) => [...Array(total + 1).keys()]
const middle = (/** @type {number} */ lane) => TOP + LANE * (lane + 0.5) + 0.5

/** Times at the top, folds between them, and where each step of an experiment began. @param {Run} run @param {number} start @param {number} end @param {(t: number) => number} x @param {number} height @param {number} scale */
function scaleOf({ folds, marks, total }, start, end, x, height, scale) {
  /** @type {SVGElement[]} */
  const parts = [
    s('path', {
      class: 'lane',
      d: lanes(total)
        .map((lane) => `M${LEFT} ${middle(lane)}H9999`)
        .join(''),
    }),
  ]
  /** @type {[number, number][]} taken by words */
  const taken = []
  const fit = (/** @type {number} */ from, /** @type {number} */ to) => {
    if (taken.some(([a, b]) => from < b && to > a)) return false
    taken.push([from, to])
    return true
  }
  for (const fold of folds.between(start, end)) {
    const a = x(Math.max(start, fold.from))
    const b = x(Math.min(end, fold.to))
    parts.push(
      s('rect', { class: 'fold', x: a + 3, y: TOP - 4, width: Math.max(0, b - a - 6), height: height - TOP }),
    )
    const text = `+${span(fold.to - fold.from)}`
    const half = text.length * 3.6
    const shown = b - a > half * 2 && fit((a + b) / 2 - half, (a + b) / 2 + half)
    if (shown) parts.push(s('text', { class: 'foldname', x: (a + b) / 2, y: TOP - 22 }, text))
  }
  for (let at = LEFT; at < x(end); at += 30) {
    const time = nice(folds.time(folds.place(start) + (at - LEFT) / scale), at, x)
    const place = x(time)
    const text = time >= 1000 ? `${Number((time / 1000).toFixed(3))} s` : `${Number(time.toFixed(1))} ms`,
      half = text.length * 3.6 + 5
    const centre = Math.max(place, LEFT + half - 12)
    if (place < LEFT || !fit(centre - half, centre + half)) continue
    parts.push(
      s('path', { class: 'grid', d: `M${place.toFixed(1)} ${TOP - 6}V${height}` }),
      s('text', { class: 'tickname', x: centre.toFixed(1), y: TOP - 22 }, text),
    )
  }
  let free = Infinity // from here leftwards: of marks that are close, the later stands where it belongs
  for (const mark of marks.toReversed()) {
    if (mark.at < start || mark.at > end) continue
    const place = Math.min(x(mark.at), free)
    free = place - 20
    parts.push(
      s(
        'g',
        { class: 'pin', transform: `translate(${place.toFixed(1)} 11)` },
        s('circle', { r: 9 }),
        s('text', { y: 4 }, mark.text),
      ),
    )
  }
  return parts
}

/** A round time near a place. @param {number} time at that place @param {number} at @param {(t: number) => number} x */
function nice(time, at, x) {
  for (const unit of [5000, 1000, 500, 200, 100, 50, 20, 10, 5, 2, 1, 0.5]) {
    const round = Math.round(time / unit) * unit
    if (Math.abs(x(round) - at) < 16) return round
  }
  return Math.round(time * 10) / 10
}

/** @param {Run} run @param {number} start @param {number} end @param {(t: number) => number} x */
function lines({ events, key, layer, total }, start, end, x) {
  /** @type {Record<string, string>} */
  const paths = {}
  const add = (/** @type {string} */ kind, /** @type {string} */ d) => {
    paths[kind] = (paths[kind] ?? '') + d
  }
  const marks = []
  const lost = new Map(events.filter((e) => e.kind === 'lost').map((e) => [e.id, e.at]))
  for (const lane of lanes(total))
    lives(events, lane, start, end).forEach(([a, b, is]) =>
      add(`lane life ${is}`, `M${x(a).toFixed(1)} ${middle(lane)}H${x(b).toFixed(1)}`),
    )
  for (const e of events) {
    if (e.at > end) break
    if (e.kind === 'message' && e.at + e.takes >= start && isShown(/** @type {any} */ (e), key, layer)) {
      const [a, b] = [middle(e.from), middle(e.to)],
        gone = lost.get(e.id)
      const part = gone === undefined ? 1 : Math.min(1, (gone - e.at) / e.takes)
      const [left, right] = [x(e.at), x(e.at) + (x(e.at + e.takes) - x(e.at)) * part]
      const low = a + (b - a) * part
      add(
        `line ${family(/** @type {any} */ (e))}`,
        `M${left.toFixed(1)} ${a}L${right.toFixed(1)} ${low.toFixed(1)}`,
      )
      if (gone !== undefined)
        add('lostmark', `M${(right - 4).toFixed(1)} ${(low - 4).toFixed(1)}l8 8m0 -8l-8 8`)
    } else if (e.kind === 'sync' && e.at + e.takes >= start && (e.key === undefined || e.key === key))
      add('line disk', `M${x(e.at).toFixed(1)} ${middle(e.node)}H${x(e.at + e.takes).toFixed(1)}`)
    else if (e.at >= start) marks.push(...point(e, key, layer, x))
  }
  return [...Object.entries(paths).map(([kind, d]) => s('path', { class: kind, d })), ...marks]
}

/** When a node ran, from, to, and how it was. @param {Happening[]} events @param {number} lane @param {number} start @param {number} end @returns {[number, number, string][]} */
function lives(events, lane, start, end) {
  /** @type {[number, number, string][]} */
  const parts = []
  let since = start,
    is = lane >= events[0].nodes.length + 1 ? 'absent' : 'up'
  for (const e of events) {
    if (e.kind !== 'node' || e.node !== lane || e.at > end) continue
    if (e.at > since) parts.push([since, e.at, is])
    since = Math.max(start, e.at)
    is = e.is
  }
  return [...parts, [since, end, is]]
}

/** What is a point in time. @param {Happening} e @param {string} key @param {string} layer @param {(t: number) => number} x */
function point(e, key, layer, x) {
  const at = (/** @type {number} */ lane) => `translate(${x(e.at).toFixed(1)} ${middle(lane)})`
  if (e.kind === 'holds' && e.key === key) return [s('circle', { class: 'got', r: 4, transform: at(e.node) })]
  if (e.kind === 'done')
    return [
      s('rect', { class: `answered ${e.outcome}`, x: -4.5, y: -4.5, width: 9, height: 9, transform: at(0) }),
    ]
  if (e.kind === 'believes' && layer === 'gossip')
    return [
      s(
        'text',
        { class: 'doubt', y: -5, transform: at(e.node) },
        { dead: '×', suspect: '?' }[/** @type {string} */ (e.is)] ?? '',
      ),
    ]
  return []
}
