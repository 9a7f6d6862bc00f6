// The lab's picture of one moment: the ring, nearer. Nodes are round, clients are square, data travels in boxes. It is
// drawn from the state alone, so a standing picture shows where each message came from.

import { h, s, span } from '../dom.js'
import { sign } from '../marks.js'
import { polar, ticks } from '../ring.js'
import { family, held, isAnswer, isShown, label, short, spot, way } from './flights.js'
import { heard } from './story.js'

/**
 * @typedef {import('./state.js').State} State @typedef {import('./state.js').Peer} Peer @typedef {import('./types.js').Asked} Asked
 * @typedef {import('./types.js').Flight} Flight @typedef {import('./flights.js').Point} Point
 * @typedef {{state: State, key: string, layer: string, total: number, open: number | null}} View `total`: nodes that the run ever has
 */

const SEATS = 160,
  BAND = 240,
  BOX = 35
const DISC_MAX = 55
/** With more nodes, a note below a disc would cover its neighbour. */
const NODES_WITH_NOTES_BELOW_MAX = 9

const seat = (/** @type {number} */ id, /** @type {number} */ total) =>
  /** @type {Point} */ (polar((id - 1) / total, SEATS))
const size = (/** @type {number} */ total) =>
  Math.min(DISC_MAX, SEATS * Math.sin(Math.PI / Math.max(3, total)) * 0.62)

/** @param {(node: number, at: Element) => void} choose is told which node somebody wants to do something with */
export function stage(choose) {
  const moving = s('g'),
    peers = s('g'),
    above = s('g'),
    still = s('g')
  const root = s(
    'svg',
    {
      viewBox: '-276 -268 552 536',
      class: 'stage',
      role: 'group',
      'aria-label': 'Diagram of the cluster. The event list describes what happens in it.',
    },
    still,
    moving,
    peers,
    above,
  )
  /** @type {SVGGElement[]} they stay, so that focus does */
  let discs = []
  let drawn = ''

  /** @param {Event} event */
  const pick = (event) => {
    const disc = event.target instanceof Element ? event.target.closest('.peer') : null
    if (disc) choose(Number(disc.getAttribute('data-node')), disc)
    return disc
  }
  root.addEventListener('click', pick)
  root.addEventListener('keydown', (event) => {
    if ((event.key === 'Enter' || event.key === ' ') && pick(event)) event.preventDefault()
  })

  /** What stays while one key is looked at. @param {View} view */
  function settle({ state, key, total }) {
    const partitions = Math.max(24, state.cluster.partitions ?? 24)
    const mine = place(state, key)
    const now = [key, total, partitions, mine].join()
    if (now === drawn) return mine
    drawn = now
    const own = Math.floor(mine * partitions)
    const { paths } = ticks([...Array(partitions).keys()], (p) => (p === own ? 'mine' : 'full'), BAND, {
      full: 7,
      mine: 20,
    })
    // At the sides the name stands above its mark: beside it there is no room.
    const [x, y] = polar((own + 0.5) / partitions, BAND + 32)
    const isAside = Math.abs(x) > 150
    const name = [Math.max(-232, Math.min(232, x)), y + (isAside ? -12 : 5)]
    still.replaceChildren(
      s('path', { class: 'tick full', d: paths.full, 'stroke-width': 2 }),
      ...borders(state.cluster.regions ?? [], total),
      s('path', { class: 'chosen', d: paths.mine }),
      s('text', { class: 'keyname', x: name[0].toFixed(1), y: name[1].toFixed(1) }, short(key, 12)),
    )
    discs = [...Array(total)].map((_, i) =>
      s('g', {
        class: 'peer',
        'data-node': i + 1,
        tabindex: 0,
        role: 'button',
        'aria-haspopup': 'dialog',
        transform: `translate(${spot(seat(i + 1, total))})`,
      }),
    )
    peers.replaceChildren(...discs)
    return mine
  }

  /** @param {View} view */
  function draw(view) {
    const { state, key, layer, total } = view
    const turn = settle(view)
    const has = new Map(state.standing(key).map((one) => [one.node, one]))
    const asked = state.asking(key)
    const clients = /** @type {Map<string | undefined, Point>} */ (
      new Map(asked.map((q, i) => [q.id, [(i - (asked.length - 1) / 2) * (BOX * 2 + 8), 0]]))
    )
    const disc = size(total)
    const where = (/** @type {number} */ id, /** @type {Flight} */ m) =>
      id ? seat(id, total) : (clients.get(m.request) ?? [0, 0])

    const parts = [],
      tokens = []
    if (!asked.some((q) => !q.outcome))
      for (const id of has.keys()) parts.push(thread(turn, seat(id, total), disc))
    for (const cut of state.cuts) parts.push(...broken(cut, total))
    for (const m of state.flights) {
      if (!isShown(m, key, layer)) continue
      const { point, trail } = way(
        where(m.from, m),
        where(m.to, m),
        m.from ? disc : BOX + 4,
        m.to ? disc : BOX + 4,
      )
      const part = Math.min(1, ((m.lost ?? state.at) - m.at) / m.takes)
      const looks = `${family(m)} ${isAnswer(m) ? 'answer' : ''}`
      parts.push(s('path', { class: `trail ${looks}`, d: trail(part) }))
      tokens.push(token(m, looks, point(part)))
    }
    moving.replaceChildren(...parts)
    for (const [i, g] of discs.entries()) dress(g, state.node(i + 1), has.get(i + 1), view, disc)
    above.replaceChildren(
      ...asked.filter((q) => isCounted(q, state)).flatMap((q) => counters(q, total, disc)),
      ...(asked.length ? asked.map((q) => client(q, clients.get(q.id) ?? [0, 0])) : [nobody()]),
      ...tokens,
    )
  }
  return { root, draw }
}

/** Where on the ring a key is, from 0 to 1. @param {State} state @param {string} key */
function place(state, key) {
  const { partition } = state.cluster.keys?.[key] ?? {}
  return partition === undefined ? 0.9 : (partition + 0.5) / Math.max(1, state.cluster.partitions)
}

/** Lines between neighbouring nodes of different regions. @param {string[]} regions of each node @param {number} total */
function borders(regions, total) {
  const at = (/** @type {number} */ i, /** @type {number} */ r) =>
    spot(/** @type {Point} */ (polar((i + 0.5) / total, r)))
  return regions.flatMap((region, i) =>
    region === regions[(i + 1) % regions.length]
      ? []
      : [s('path', { class: 'border', d: `M${at(i, BOX * 1.5)}L${at(i, BAND)}` })],
  )
}

/** A line from the key to a replica. @param {number} turn @param {Point} to @param {number} disc */
function thread(turn, to, disc) {
  const from = polar(turn, BAND)
  const away = Math.hypot(to[0] - from[0], to[1] - from[1])
  const end = /** @type {Point} */ ([
    to[0] + ((from[0] - to[0]) / away) * disc,
    to[1] + ((from[1] - to[1]) / away) * disc,
  ])
  return s('path', { class: 'belongs', d: `M${spot(/** @type {Point} */ (from))}L${spot(end)}` })
}

/** @param {string} pair @param {number} total */
function broken(pair, total) {
  const [a, b] = pair.split('-').map((id) => seat(Number(id), total))
  const middle = /** @type {Point} */ ([(a[0] + b[0]) / 2, (a[1] + b[1]) / 2])
  return [
    s('path', { class: 'cutline', d: `M${spot(a)}L${spot(b)}` }),
    s(
      'g',
      { class: 'cutmark', transform: `translate(${spot(middle)})` },
      s('circle', { r: 11 }),
      sign('away', 7),
    ),
  ]
}

/** @param {Flight} m @param {string} looks @param {Point} at */
function token(m, looks, at) {
  const g = s('g', { class: `token ${looks} ${m.lost ? 'lost' : ''}`, transform: `translate(${spot(at)})` })
  const text = label(m)
  if (m.lost) g.append(sign('away', 9))
  else if (!text) g.append(s('circle', { r: 4 }))
  else {
    const wide = Math.max(24, text.length * 9.5 + 14)
    g.append(
      s('rect', { x: -wide / 2, y: -12, width: wide, height: 24, rx: text.length < 2 ? 12 : 3 }),
      s('text', { y: 5 }, text),
    )
  }
  return g
}

/** What is said under a node. @param {Peer} node @param {View} view */
function notes(node, { state, key, layer }) {
  const up = node.is === 'up'
  const doubts = state.nodes.filter(
    (o) => o.id && o.id !== node.id && o.is === 'up' && (o.believes[node.id] ?? 'alive') !== 'alive',
  )
  const dead = doubts.filter((o) => o.believes[node.id] === 'dead').length
  const hinted = [...new Set(node.hints.map((x) => x.for))]
  const isCurrent = state.replicas[key]?.includes(node.id)
  const isNext = state.planned[key]?.includes(node.id) ?? isCurrent
  return [
    { down: 'down', paused: 'frozen', left: 'has left' }[node.is],
    layer === 'raft' &&
      up &&
      (node.leader === node.id
        ? `leader, term ${node.term}`
        : node.leader
          ? `follows ${node.leader}`
          : 'no leader'),
    { candidate: 'taking over', serving: 'sequencer' }[node.role],
    node.pending?.key === key && `batch ${node.pending.batch} pending`,
    isCurrent !== isNext && `${isCurrent ? 'current' : 'next'} ring only`,
    node.slow > 0 && 'slow disk',
    node.offset !== 0 && `clock ${node.offset > 0 ? '+' : '−'}${span(Math.abs(node.offset))}`,
    node.hints.length &&
      `${node.hints.length === 1 ? 'a hint' : `${node.hints.length} hints`} for ${hinted.join(', ')}`,
    layer === 'gossip' &&
      doubts.length &&
      (dead ? `declared dead by ${dead}` : `suspected by ${doubts.length}`),
    layer === 'epochs' && up && `epoch ${node.epoch}, verified ${node.settled}`,
  ].filter((note) => typeof note === 'string')
}

/** @param {SVGGElement} g @param {Peer} node @param {ReturnType<State['standing']>[number] | undefined} mine @param {View} view @param {number} disc */
function dress(g, node, mine, view, disc) {
  const { state, key, total } = view
  const said = notes(node, view)
  const site =
    state.cluster.regions?.[node.id - 1] ?? state.cluster.zones?.[node.id - 1]?.replace('zone-', 'z')
  g.setAttribute('class', `peer ${node.is} ${mine ? 'replica' : ''} ${view.open === node.id ? 'open' : ''}`)
  /** @type {SVGElement[]} */
  const parts = [s('text', { class: 'unseen' }, 'Node '), s('circle', { class: 'disc', r: disc })]
  const busy = node.syncs.findLast((d) => d.from <= state.at && d.to > state.at)
  if (busy && node.is === 'up') {
    const r = disc + 5,
      round = 2 * Math.PI * r
    const done = ((state.at - busy.from) / (busy.to - busy.from)) * round
    parts.push(
      s('circle', {
        class: 'sync',
        r,
        'stroke-dasharray': `${done.toFixed(1)} ${round.toFixed(1)}`,
        transform: 'rotate(-90)',
      }),
    )
  }
  parts.push(
    s('text', { class: 'who', y: mine ? -24 : 6 }, site ? `${node.id} ${short(site, 4)}` : String(node.id)),
  )
  if (mine) {
    const mark = sign(mine.kind, 5)
    mark.setAttribute('transform', 'translate(0 38)')
    parts.push(
      s(
        'text',
        { class: `what ${mine.record?.value === null ? 'gone' : ''}`, y: 4 },
        short(held(mine.record), 9),
      ),
      s('text', { class: 'stamp', y: 22 }, mine.record ? mine.record.stamp.toFixed(1) : ''),
      mark,
    )
  }
  // Below the disc; at the uppermost beside it, where no client is.
  const [x, y] = seat(node.id, total)
  const top = Math.abs(x) < 20 && y < 0
  const below = disc + (state.asking(key).some((q) => q.by === node.id && isCounted(q, state)) ? 44 : 19)
  const [outsideX, outsideY] = polar((node.id - 1) / total, disc + 26)
  const position = (/** @type {number} */ offset) => {
    if (total > NODES_WITH_NOTES_BELOW_MAX) return { x: outsideX, y: outsideY + 5 + offset }
    return top ? { class: 'note aside', x: disc + 9, y: offset - 22 } : { y: below + offset }
  }
  parts.push(...said.map((note, i) => s('text', { class: 'note', ...position(i * 17) }, note)))
  g.replaceChildren(...parts)
}

/** Whether the client's node counts the replicas. For the writes of a database, the sequencer does. @param {Asked} q @param {State} state */
const isCounted = (q, state) => state.cluster.db === undefined || q.op === 'get'

/**
 * The coordinator counts, in each ring by itself.
 * @param {Asked} q @param {number} total @param {number} disc
 */
function counters(q, total, disc) {
  const [x, y] = seat(q.by, total)
  const below = y + disc + 16
  if (!q.next) return [counter(q, [x, below])]
  return [counter(q, [x - q.of * 8 - 8, below]), counter(q.next, [x + q.next.of * 8 + 8, below])]
}

/** The bar stands where it is enough. @param {import('./types.js').Tally} q @param {Point} at */
function counter(q, at) {
  const g = s(
    'g',
    { class: 'counter', transform: `translate(${spot(at)})` },
    s('rect', { x: -q.of * 8 - 5, y: -10, width: q.of * 16 + 10, height: 20, rx: 10 }),
  )
  for (let i = 0; i < q.of; i++) {
    const one = sign(i < q.got ? 'newest' : 'asked', 5.5)
    one.setAttribute('transform', `translate(${(i - (q.of - 1) / 2) * 15 + (i < q.need ? -1.5 : 1.5)} 0)`)
    g.append(one)
  }
  g.append(s('path', { class: 'enough', d: `M${(q.need - q.of / 2) * 15} -10V10` }))
  return g
}

const frame = () => s('rect', { x: -BOX, y: -BOX, width: 2 * BOX, height: 2 * BOX, rx: 6 })
const nobody = () => s('g', { class: 'asker' }, frame(), s('text', { class: 'note', y: 5 }, 'client'))

/** Who asked, what, and what he heard. @param {Asked} q @param {Point} at */
function client(q, at) {
  const does =
    {
      put: 'write',
      get: 'read',
      delete: 'delete',
      incr: 'incr',
      add: 'if absent',
      exec: 'EXEC',
      fenced: `token ${q.condition}`,
    }[q.op] ?? q.op
  const said = !q.outcome
    ? '…'
    : q.outcome === 'ok'
      ? heard({ ...q, kind: 'done', record: q.result })
      : ({ unavailable: 'no quorum', silence: 'no reply' }[q.outcome] ?? q.outcome)
  const reads = q.op === 'get'
  return s(
    'g',
    { class: `asker ${q.outcome ?? 'waits'}`, transform: `translate(${spot(at)})` },
    frame(),
    s('text', { class: 'note', y: -16 }, does),
    s(
      'text',
      { class: 'result', y: 6 },
      short(reads ? said : q.op === 'incr' ? '+1' : (q.value ?? q.key), 8),
    ),
    s('text', { class: 'note', y: 26 }, reads ? '' : short(said, 10)),
  )
}

/** What every shape means, beside the picture. */
export const legend = () =>
  h(
    'ul',
    { class: 'legendary' },
    [
      ['newest', 'newest'],
      ['older', 'older'],
      ['none', 'no record'],
      ['asked', 'no answer yet'],
    ].map(([kind, words]) =>
      h(
        'li',
        null,
        s('svg', { width: 14, height: 14, viewBox: '-7 -7 14 14', 'aria-hidden': 'true' }, sign(kind, 6)),
        words,
      ),
    ),
    h(
      'li',
      null,
      s(
        'svg',
        { width: 8, height: 14, viewBox: '-4 -7 8 14', 'aria-hidden': 'true' },
        s('path', { class: 'enough', d: 'M0 -7V7' }),
      ),
      'quorum',
    ),
  )
