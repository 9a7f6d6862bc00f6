// The first screen: is all well, if not what, and what to do. Read from the top, and stop where you know enough.

import { clock, command, count, explanation, h, list, part, plural, prose, write } from './dom.js'
import { essentials } from './essentials.js'
import { figures, kept } from './figures.js'
import { changing, findings } from './health.js'
import { grave, quorum, signs } from './marks.js'
import { nodes } from './nodes.js'
import { proof } from './proof.js'
import { regions } from './regions.js'
import { ring, stateOf } from './ring.js'
import { forHere } from './session.js'
import { followDisk, usage } from './usage.js'

/** @typedef {import('./model.js').Model} Model @typedef {import('./health.js').Finding} Finding */

/** @type {Record<string, string>} */
const STAGES = {
  prepare: 'Prepare',
  'write-both': 'Write both',
  stream: 'Copy',
  'read-both': 'Read both',
  'read-next': 'Read next',
  cleanup: 'Clean up',
}

const advice = (/** @type {Finding['todo']} */ todo) =>
  todo.map((one) => h('li', null, explanation(one.text), one.command && [' ', command(forHere(one.command))]))

/** The gravest finding, as large as it deserves, and the others below it. */
function verdict() {
  const title = h('h1', { 'aria-live': 'polite' })
  const why = part('p', { class: 'why' })
  const mark = part('div', { class: 'mark' })
  const todo = part('div', { class: 'todobox' })
  const others = part('ul', { class: 'others' })
  return {
    root: h('section', { class: 'verdict' }, mark.root, title, why.root, todo.root, others.root),
    /** @param {Finding[]} found @param {string} when what it said when it was heard last, if that was before */
    update([first, ...more], when) {
      mark.say([first.level, when], () => (when ? signs(['asked'], 'unknown', 15) : grave(first.level)))
      write(title, when ? `Last report, at ${when}: ${first.title}` : first.title)
      why.say(first.why, () => explanation(first.why))
      todo.say(
        first,
        () =>
          first.todo.length > 0 &&
          h(
            'div',
            { class: `todo ${first.level}` },
            h('h2', null, 'What to do'),
            h('ol', null, advice(first.todo)),
          ),
      )
      others.say(more, () =>
        more.map((one) =>
          h(
            'li',
            { class: one.level },
            grave(one.level),
            h(
              'div',
              null,
              h('strong', null, prose(one.title)),
              ' ',
              explanation(one.why),
              one.todo.length > 0 && h('ul', null, advice(one.todo)),
            ),
          ),
        ),
      )
    },
  }
}

const FEW = 3 // nodes with a bar each; of more there is one for all

/** Who has copied how much of what it gets. @param {Model['nodes']} nodes */
function copied(nodes) {
  const all = nodes.flatMap(({ name, transition }) => {
    const { partitions, left } = transition?.copying ?? {}
    return partitions ? [{ who: `${name} has copied`, partitions, left }] : []
  })
  const sum = (/** @type {'partitions' | 'left'} */ what) => all.reduce((sum, one) => sum + one[what], 0)
  const bars =
    all.length <= FEW
      ? all
      : [{ who: `${count(all.length)} nodes have copied`, partitions: sum('partitions'), left: sum('left') }]
  return bars.map(({ who, partitions, left }) => {
    const done = partitions - left
    const said = `${who} ${count(done)} of ${plural(partitions, 'partition')}`
    return h('label', { class: 'copying' }, said, h('progress', { max: partitions, value: done }))
  })
}

/** How far the ring's change is. @param {Model} model */
function changes({ transition, nodes }) {
  const now = Object.keys(STAGES).indexOf(transition.stage)
  const waits = [...new Set((transition.blocked_by ?? []).map((/** @type {any} */ b) => b.name))]
  return [
    h('h2', null, 'A ring change is in progress.'),
    h('p', null, `${changing(transition.change ?? '')} The cluster keeps serving requests.`),
    h(
      'ol',
      { class: 'stages' },
      Object.values(STAGES).map((words, i) =>
        h(
          'li',
          { class: i < now ? 'past' : i === now ? 'now' : null, 'aria-current': i === now && 'step' },
          words,
        ),
      ),
    ),
    ...copied(nodes),
    h(
      'p',
      { class: 'dim' },
      waits.length > 5
        ? `Waiting for ${count(waits.length)} nodes.`
        : `Waiting for ${list(waits) || 'the next stage'}.`,
    ),
  ]
}

/** Before there is a cluster: who is in reach. @param {Model} model */
const strangers = ({ nodes }) => [
  h('h2', null, 'Nodes found'),
  h(
    'dl',
    null,
    nodes.map((node) => h('div', null, h('dt', null, node.name), h('dd', null, h('code', null, node.peer)))),
  ),
]

/** @param {NonNullable<ReturnType<typeof proof>>} found */
function epochs({ epochs, words }) {
  const said = { present: 'now', open: 'open', closed: 'closed', equal: 'equal' }
  return [
    h('h2', null, 'Anti-entropy: epoch verification'),
    h(
      'ol',
      { class: 'row' },
      epochs.map((e) => {
        const word = e.state === 'closed' && e.part ? `${Math.floor(e.part * 100)} %` : said[e.state]
        return h(
          'li',
          { class: e.state },
          h('span', null, h('span', { class: 'heard' }, 'epoch '), String(e.epoch)),
          h('small', null, word),
        )
      }),
    ),
    h('p', null, words),
  ]
}

/** How many partitions are in each state of the ring. @param {Model} model */
function census(model) {
  const { n, r, w } = /** @type {NonNullable<Model['config']>} */ (model.config)
  // `local` and `each` are no numbers, but Paxos needs a majority of all replicas.
  const need = Math.max(...[r, w].map((one) => (typeof one === 'number' ? one : Math.floor(n / 2) + 1)))
  /** @type {Record<string, number>} */
  const many = { full: 0, moves: 0, thin: 0, lost: 0 }
  for (const partition of model.partitions) many[stateOf(partition)]++
  return [
    { kind: 'full', here: n, words: n > 1 ? 'all replicas' : 'available' },
    { kind: 'moves', here: n, words: 'all, being moved' },
    { kind: 'thin', here: need, words: need === n - 1 ? 'quorum only' : 'quorum' },
    { kind: 'lost', here: need - 1, words: 'no quorum' },
  ]
    .filter(({ kind }) => many[kind] || !(kind === 'moves' || (kind === 'thin' && need === n)))
    .map((one) => ({ ...one, many: many[one.kind] }))
}

export function overview() {
  const head = verdict()
  const change = part('section', { class: 'change' })
  const circle = ring()
  const legend = part('dl', { class: 'legend' })
  const table = nodes()
  const places = regions()
  const numbers = h('section', { class: 'figures', 'aria-label': 'Requests' })
  const proved = part('section', { class: 'epochs' })
  const seen = part('section', { class: 'seen' })
  const used = part('section', { class: 'figures usage', 'aria-label': 'Data and resources' })
  const basics = essentials()
  const map = h('figure', { class: 'map' }, circle.root, legend.root)
  const internals = h(
    'details',
    { class: 'internals' },
    h('summary', null, 'Partitions and anti-entropy'),
    h('div', { class: 'evidence' }, proved.root, map),
  )
  let wasWhole = true
  const rest = h(
    'div',
    { class: 'column' },
    places.root,
    used.root,
    basics.root,
    table.root,
    h('p', null, h('a', { href: '#/plan' }, 'Plan a ring change')),
    numbers,
    internals,
  )
  /** @type {import('./usage.js').Disk | null} */
  let disk = null
  /** @type {Model | null} */
  let latest = null

  /** Shows what depends on the count of keys too. @param {Model} model @returns {void} */
  function showUsage(model) {
    latest = model
    const figures = usage(model, disk)
    used.say(
      figures.map((figure) => figure.textContent),
      () => figures,
    )
    table.update(model, disk)
  }

  return {
    waits: true,
    close: followDisk((counted) => {
      disk = counted
      if (latest) showUsage(latest)
    }),
    root: h('div', { class: 'overview' }, head.root, seen.root, change.root, rest),
    /** @param {Model} model */
    update(model) {
      head.update(findings(model), model.stale ? clock(model.at) : '')
      const { transition, config } = model
      change.root.hidden = !transition
      seen.say(config ? null : model.nodes.map((n) => [n.name, n.peer]), () => !config && strangers(model))
      change.say(
        transition && [
          transition.stage,
          transition.blocked_by,
          model.nodes.map((n) => n.transition?.copying),
        ],
        () => transition && changes(model),
      )
      rest.hidden = !config || !model.ring
      if (!config || !model.ring) return
      places.update(model)
      circle.update(model)
      const found = census(model)
      const isWhole = found.every(({ kind, many }) => kind === 'full' || !many)
      if (wasWhole && !isWhole) internals.open = true
      wasWhole = isWhole
      basics.update(model)
      legend.say([found, config], () =>
        found.map(({ here, many, kind, words }) => [
          h(
            'div',
            { class: `${kind} ${many ? '' : 'zero'}` },
            h('dt', null, quorum(here, config.n), ' ', words),
            h('dd', null, count(many)),
          ),
        ]),
      )
      showUsage(model)
      numbers.replaceChildren(...figures(model.nodes), kept(model.nodes))
      const proven = proof(model)
      proved.say(proven, () => proven && epochs(proven))
    },
  }
}
