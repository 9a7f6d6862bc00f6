// The ring: partitions outside, nodes inside, and who keeps what. The overview asks it how the replicas are, the lab lets
// messages run over it. Ticks grow with trouble, so the picture says the same without its colours.

import { count, h, list, s } from './dom.js'
import { quorum, sign } from './marks.js'

/** @typedef {import('./model.js').Model} Model @typedef {import('./model.js').Partition} Partition */

/** A point of the circle; `turn` goes from 0 at the top once around to 1. @param {number} turn @param {number} r */
export const polar = (turn, r) => [Math.sin(turn * 2 * Math.PI) * r, -Math.cos(turn * 2 * Math.PI) * r]
const at = (/** @type {number} */ turn, /** @type {number} */ r) =>
  polar(turn, r)
    .map((x) => x.toFixed(1))
    .join(' ')

const isLow = (/** @type {number} */ turn) => turn % 1 > 0.25 && turn % 1 < 0.75

/** An arc as a path; the other way round in the lower half, if text shall stand upright on it. @param {number} from @param {number} to @param {number} r */
export function arc(from, to, r, forText = false) {
  const long = to - from > 0.5 ? 1 : 0
  return forText && isLow((from + to) / 2)
    ? `M${at(to, r)}A${r} ${r} 0 ${long} 0 ${at(from, r)}`
    : `M${at(from, r)}A${r} ${r} 0 ${long} 1 ${at(to, r)}`
}

const TICKS = 720 // at most; each shows the worst of its partitions

/**
 * One path of ticks for each state. Where a tick stands for many partitions, the part that sticks out has the colour of
 * the worst of them and says how many are so: 16,384 partitions cost as much as 720, and a small trouble looks small.
 * @template P @param {P[]} partitions @param {(partition: P, index: number) => string} kind
 * @param {number} r @param {Record<string, number>} lengths of each state, the worst last; one is called `full`
 */
export function ticks(partitions, kind, r, lengths) {
  const n = Math.min(partitions.length, TICKS)
  const order = Object.keys(lengths)
  const paths = Object.fromEntries(order.map((k) => [k, '']))
  for (let i = 0; i < n; i++) {
    const from = Math.floor((i * partitions.length) / n),
      to = Math.floor(((i + 1) * partitions.length) / n)
    let worst = 0,
      such = 0
    for (let p = from; p < to; p++) {
      const now = order.indexOf(kind(partitions[p], p))
      if (now > worst) such = 0
      worst = Math.max(worst, now)
      if (now === worst) such++
    }
    const turn = (i + 0.5) / n
    const all = lengths[order[worst]],
      usual = lengths.full
    if (to - from === 1 || all <= usual) paths[order[worst]] += `M${at(turn, r)}L${at(turn, r + all)}`
    else {
      paths.full += `M${at(turn, r)}L${at(turn, r + usual)}`
      paths[order[worst]] +=
        `M${at(turn, r + usual + 1)}L${at(turn, r + usual + 1 + Math.max(2, (all * such) / (to - from)))}`
    }
  }
  return { paths, width: Math.min(4, ((2 * Math.PI * r) / n) * 0.55) }
}

/** Nodes around the circle, zone by zone, with a gap between zones. @param {{id: string, zone: string}[]} nodes */
export function seats(nodes) {
  const zones = [...new Set(nodes.map((n) => n.zone))]
  const gap = zones.length > 1 ? 0.35 : 0
  const total = nodes.length + gap * zones.length
  let place = gap / 2
  /** @type {Map<string, number>} */
  const seat = new Map()
  const arcs = zones.map((zone) => {
    const inside = nodes.filter((n) => n.zone === zone)
    const from = place / total
    for (const n of inside) {
      seat.set(n.id, (place + 0.5) / total)
      place += 1
    }
    const to = place / total
    place += gap
    return { zone, from, to }
  })
  return { seat, arcs }
}

const short = (/** @type {string} */ name) => (name.length > 18 ? `${name.slice(0, 17)}…` : name)

const LENGTHS = { other: 5, full: 9, moves: 14, thin: 19, lost: 36 }
const SEATS = 165 // how far out the nodes are
const MIDDLE = { x: 96, y: 96 } // how far the text in the middle reaches
const LETTER = 16 // the usual width of a letter in a label

/**
 * How far a label moves outwards, so that the text in the middle does not cover it.
 * @param {string} text @param {number} x @param {number} y its centre @returns {number}
 */
const clearance = (text, x, y) =>
  Math.abs(y) < MIDDLE.y ? Math.sign(x) * Math.max(0, MIDDLE.x + (text.length * LETTER) / 2 - Math.abs(x)) : 0

/** How a partition is: all replicas there, some moving, just enough, or too few. @param {Partition} p */
export const stateOf = (p) => (p.state === 'full' && p.gains.length ? 'moves' : p.state)

/** The ring of the overview. One points at a partition, or goes along them by keys; a node leads to its screen. */
export function ring() {
  /** @type {Model} */
  let model
  /** @type {number | null} */
  let partition = null
  /** @type {string | null} the id of the node that is pointed at */
  let over = null
  let drawn = ''
  const svg = s('svg', { viewBox: '-300 -300 600 600', class: 'ring', 'aria-hidden': 'true' })
  const middle = h('div', { class: 'middle' })
  const root = h(
    'div',
    {
      class: 'ringbox',
      tabindex: '0',
      role: 'slider',
      'aria-label': 'Partition of the ring',
      'aria-valuemin': '0',
    },
    svg,
    middle,
  )

  /** @param {number[]} set @returns {string[]} */
  const ids = (set) => set.map((i) => model.ring.members[i]?.id).filter(Boolean)
  const nodeOf = (/** @type {string} */ id) => model.nodes.find((node) => node.id === id)
  const label = (/** @type {string} */ id) => nodeOf(id)?.label ?? id

  function choose(/** @type {number | null} */ p) {
    if (p === partition) return
    partition = p
    draw()
  }
  const turnOf = (/** @type {PointerEvent} */ event) => {
    const box = svg.getBoundingClientRect()
    const x = (event.clientX - box.left) / box.width - 0.5,
      y = (event.clientY - box.top) / box.height - 0.5
    return { r: Math.hypot(x, y) * 600, turn: (Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1 }
  }
  const nodeAt = (/** @type {Event} */ event) => {
    const g = event.target instanceof Element ? event.target.closest('[data-node]') : null
    return g?.getAttribute('data-node') ?? null
  }
  root.addEventListener('pointermove', (event) => {
    const { r, turn } = turnOf(event)
    const node = nodeAt(event)
    if (node !== over) {
      over = node
      draw()
    }
    choose(r > 232 && r < 300 ? Math.floor(turn * model.partitions.length) : null)
  })
  root.addEventListener('pointerleave', () => {
    over = partition = null
    draw()
  })
  root.addEventListener('click', (event) => {
    const node = nodeAt(event)
    if (node) location.hash = `#/node/${encodeURIComponent(node)}`
  })
  root.addEventListener('blur', () => choose(null))
  root.addEventListener('keydown', (event) => {
    /** @type {Record<string, number>} */
    const steps = { ArrowRight: 1, ArrowUp: 1, ArrowLeft: -1, ArrowDown: -1, PageUp: 16, PageDown: -16 }
    const n = model.partitions.length
    if (event.key in steps) choose(((partition ?? -1) + steps[event.key] + n) % n)
    else if (event.key === 'Home') choose(0)
    else if (event.key === 'End') choose(n - 1)
    else if (event.key === 'Escape') choose(null)
    else return
    event.preventDefault()
  })

  function draw() {
    const { seat, arcs } = seats(model.nodes)
    const isOver = (/** @type {Partition} */ p) => !over || ids(p.set).includes(over)
    const { paths, width } = ticks(model.partitions, (p) => (isOver(p) ? stateOf(p) : 'other'), 252, LENGTHS)
    const chosen = partition === null ? null : model.partitions[partition]
    svg.replaceChildren(
      ...Object.entries(paths).map(([kind, d]) =>
        s('path', { class: `tick ${kind}`, d, 'stroke-width': width }),
      ),
      ...(arcs.length < 2 ? [] : arcs.flatMap(zone)),
      ...(chosen ? threads(chosen, seat) : []),
      ...model.nodes.map((node) => disc(node, /** @type {number} */ (seat.get(node.id)), chosen)),
    )
    say(chosen)
  }

  /** @param {{zone: string, from: number, to: number}} arcs @param {number} i */
  const zone = ({ zone, from, to }, i) => [
    s('path', { class: 'zone', d: arc(from + 0.008, to - 0.008, 236) }),
    s('path', {
      id: `zone${i}`,
      class: 'unseen',
      d: arc(from, to, isLow((from + to) / 2) ? 226 : 218, true),
    }),
    s('text', { class: 'zonename' }, s('textPath', { href: `#zone${i}`, startOffset: '50%' }, short(zone))),
  ]

  /** From a partition to its replicas, and to those that get it. @param {Partition} chosen @param {Map<string, number>} seat */
  function threads(chosen, seat) {
    const turn = ((partition ?? 0) + 0.5) / model.partitions.length
    const now = ids(chosen.set)
    const thread = (/** @type {string} */ id, kind = '') =>
      s('path', {
        class: `thread ${kind}`,
        d: `M${at(turn, 250)}Q${at(turn, 170)} ${at(seat.get(id) ?? 0, SEATS)}`,
      })
    return [
      s('path', { class: 'chosen', d: `M${at(turn, 250)}L${at(turn, 290)}` }),
      ...now.map((id) => thread(id)),
      ...chosen.gains.map((id) => thread(id, 'next')),
    ]
  }

  /** @param {import('./model.js').Node} node @param {number} turn @param {Partition | null} chosen */
  function disc(node, turn, chosen) {
    const many = model.nodes.length > 24
    const keeps = Boolean(chosen && ids(chosen.set).includes(node.id))
    const small = Math.max(2, Math.min(27, 420 / model.nodes.length))
    const size = node.here && !keeps ? small : Math.max(small, 9)
    const [x, y] = polar(turn, SEATS).map((v) => v.toFixed(1))
    const kinds = [
      'node',
      node.here ? 'here' : 'away',
      keeps && 'keeps',
      chosen && !keeps && 'aside',
      !node.ring?.partitions && 'new',
    ]
    const g = s(
      'g',
      { class: kinds.filter(Boolean).join(' '), transform: `translate(${x} ${y})`, 'data-node': node.id },
      s('circle', { r: size, class: 'disc' }),
    )
    if (!node.here) g.append(sign('away', size * 0.5))
    if (!many || !node.here || keeps) {
      const aside = clearance(short(node.name), Number(x), Number(y) + size + 20)
      const [lx, ly] = many ? polar(turn, 30) : [aside, size + 28]
      g.append(s('text', { class: 'label', x: lx, y: many ? ly + 5 : ly }, short(node.name)))
    }
    return g
  }

  /** @param {Partition | null} chosen */
  function say(chosen) {
    const total = model.partitions.length
    const n = model.config?.n ?? 0
    const good = model.partitions.filter((p) => p.state !== 'lost').length
    const write = (/** @type {any} */ above, /** @type {string} */ big, /** @type {any} */ below) =>
      middle.replaceChildren(
        ...[above && h('span', { class: 'small' }, above), h('b', null, big), below].filter(Boolean),
      )
    const small = (/** @type {string} */ text) => h('span', { class: 'small' }, text)
    let text
    if (chosen) {
      text = `partition ${partition}: ${list(ids(chosen.set).map(label))}; ${chosen.alive} of ${n} replicas are up`
      write('partition', String(partition), quorum(chosen.alive, n))
    } else if (over) {
      const holds = count(nodeOf(over)?.ring?.partitions ?? 0)
      text = `${label(over)} holds ${holds} partitions`
      write(label(over), holds, small('partitions'))
    } else {
      text = `${good} of ${total} partitions have a quorum`
      write(
        null,
        count(good),
        small(good === total ? 'partitions, each with a quorum' : `of ${count(total)} have a quorum`),
      )
    }
    root.setAttribute('aria-valuenow', String(partition ?? 0))
    root.setAttribute('aria-valuemax', String(total - 1))
    root.setAttribute('aria-valuetext', text)
  }

  return {
    root,
    /** @param {Model} next */
    update(next) {
      model = next
      if (partition !== null && partition >= next.partitions.length) partition = null
      const key = JSON.stringify([
        next.config,
        next.ring.version,
        Boolean(next.ring.next),
        next.partitions.length,
        next.health?.partitions.map,
        next.nodes.map((n) => [n.id, n.label, n.here, n.ring?.partitions]),
      ])
      if (key !== drawn) {
        drawn = key
        draw()
      }
    },
  }
}
