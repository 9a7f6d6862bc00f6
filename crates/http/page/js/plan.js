// The plan of a ring change: a form, and what `POST /v1/plan` says of it. It changes nothing, and gives the command
// that does.

import { bytes, command, count, explanation, h, list, part, plural, span } from './dom.js'
import { grave } from './marks.js'
import { forHere, session } from './session.js'

/**
 * @typedef {import('./dom.js').Child} Child
 * @typedef {import('./model.js').Node} Node
 * @typedef {{partitions: number, bytes: number}} Share
 * @typedef {{before: Share, after: Share}} Shares
 * @typedef {Shares & {label: string, copied: Share, free_bytes_min: number | null, fits: boolean | null}} NodePlan
 * @typedef {Shares & {name: string, is_needed_by_requests: boolean}} ZonePlan
 *
 * @typedef {object} Plan
 * @property {string} command
 * @property {NodePlan[]} nodes
 * @property {ZonePlan[]} zones
 * @property {Share} copied
 * @property {number} copy_seconds
 * @property {number} partitions_unmeasured
 * @property {boolean} survives_any_node
 * @property {string[]} waits_for
 * @property {string[]} also_removes
 * @property {{text: string}[]} refusals
 */

/** @param {string[]} heads @param {Child[][]} rows @param {string} label @returns {HTMLElement} */
function table(heads, rows, label) {
  const head = heads.map((text) => h('th', { scope: 'col' }, text))
  const body = rows.map(([name, ...cells]) =>
    h(
      'tr',
      null,
      h('th', { scope: 'row' }, name),
      cells.map((cell) => h('td', null, cell)),
    ),
  )
  return h(
    'section',
    { 'aria-label': label, tabindex: '0' },
    h('table', null, h('thead', null, h('tr', null, head)), h('tbody', null, body)),
  )
}

/** The cells of a node's or a zone's shares. @param {Shares} shares @param {Shares[]} all @returns {Child[]} */
function shareCells({ before, after }, all) {
  const most = Math.max(...all.flatMap((one) => [one.before.partitions, one.after.partitions]), 1)
  /** @param {string} kind @param {Share} share @returns {HTMLElement} */
  function bar(kind, share) {
    const element = h('span', { class: kind })
    element.style.width = `${(100 * share.partitions) / most}%`
    return element
  }
  return [
    h('span', { class: 'shares' }, bar('before', before), bar('after', after)),
    `${count(before.partitions)} → ${count(after.partitions)}`,
    `${bytes(before.bytes)} → ${bytes(after.bytes)}`,
  ]
}

/** @param {NodePlan} node @returns {Child} */
function leastFree({ free_bytes_min: free, fits }) {
  if (free === null) return 'unknown'
  const size = `${free < 0 ? '−' : ''}${bytes(Math.abs(free))}`
  return fits ? size : h('strong', null, `${size}, too little`)
}

/** @param {Plan} plan @returns {Child} */
function result(plan) {
  const shares = ['Share before and after', 'Partitions', 'Data']
  const nodes = plan.nodes.map((node) => [
    node.label,
    ...shareCells(node, plan.nodes),
    node.copied.partitions > 0 && bytes(node.copied.bytes),
    leastFree(node),
  ])
  const zones = plan.zones.map((zone) => [
    zone.name,
    ...shareCells(zone, plan.zones),
    zone.is_needed_by_requests ? h('strong', null, 'requests fail') : 'all requests are served',
  ])
  const warnings = [
    ...plan.refusals.map(({ text }) => text),
    !plan.survives_any_node && 'Afterwards, requests can fail while one node is down.',
    plan.waits_for.length > 0 && `The change waits for nodes that are down: ${list(plan.waits_for)}.`,
    plan.also_removes.length > 0 &&
      `The other members of the lost zone are removed too: ${list(plan.also_removes)}.`,
    plan.partitions_unmeasured > 0 &&
      `The size of ${plural(plan.partitions_unmeasured, 'partition')} is a guess.`,
  ].flatMap((text) => (text ? h('li', null, grave('watch'), h('span', null, explanation(text))) : []))
  const copied = `${plural(plan.copied.partitions, 'partition')}, ${bytes(plan.copied.bytes)}`
  const time = plan.copy_seconds ? `, in ${span(1000 * plan.copy_seconds)} or more` : ''
  return [
    h('h2', null, `This change copies ${plan.copied.partitions ? copied : 'nothing'}${time}.`),
    h('ul', { class: 'missing' }, warnings),
    table(['Node', ...shares, 'Copies', 'Least free disk'], nodes, 'Nodes'),
    zones.length > 1 && table(['Zone', ...shares, 'If it is lost'], zones, 'Zones'),
    !plan.refusals.length && h('p', null, 'To apply it: ', command(forHere(plan.command))),
  ]
}

/** @param {Node} node @returns {Child[]} */
function choices(node) {
  const going = node.here ? ['leave', 'leaves'] : ['remove', 'is removed']
  const [action, text] = node.stage === 'waiting' ? ['join', 'joins'] : going
  const weight = { type: 'number', min: '0', name: `weight ${node.id}`, placeholder: 'same' }
  return [
    node.label,
    node.zone,
    h('label', null, h('input', { type: 'checkbox', name: action, value: node.id }), ` ${text}`),
    h('input', { ...weight, 'aria-label': `Weight of ${node.label}` }),
  ]
}

/** The body of the request. @param {FormData} fields @returns {Record<string, unknown>} */
function change(fields) {
  const given = [...fields].filter(([, value]) => value !== '')
  const weights = given.flatMap(([name, value]) =>
    name.startsWith('weight ') ? [[name.split(' ')[1], Number(value)]] : [],
  )
  return {
    action: 'change',
    ...Object.fromEntries(['join', 'leave', 'remove'].map((name) => [name, fields.getAll(name)])),
    ...Object.fromEntries(given.filter(([name]) => ['n', 'r', 'w'].includes(name))),
    weights: Object.fromEntries(weights),
    rezone: fields.has('rezone'),
  }
}

/** @returns {import('./main.js').Screen} */
export function plan() {
  const members = part('div')
  const shown = h('div', { class: 'report', 'aria-live': 'polite' })
  const quorums = ['n', 'r', 'w'].map((name) =>
    h('label', null, `${name.toUpperCase()} `, h('input', { name, placeholder: 'same' })),
  )
  const rezone = h(
    'label',
    null,
    h('input', { type: 'checkbox', name: 'rezone' }),
    ' Apply the zone settings',
  )
  const submit = h('button', { class: 'main' }, 'Show the plan')
  const form = h('form', null, members.root, h('p', { class: 'options' }, quorums, rezone, submit))
  /** Counts edits and requests, so that a late answer is not shown beside another form. */
  let edition = 0

  /** @returns {void} */
  function forget() {
    edition += 1
    shown.replaceChildren()
  }

  /** @param {Event} event @returns {Promise<void>} */
  async function ask(event) {
    event.preventDefault()
    forget()
    const asked = edition
    const body = JSON.stringify(change(new FormData(form)))
    let content
    try {
      content = result(await (await session.ask('/v1/plan', { method: 'POST', body })).json())
    } catch (error) {
      content = h('p', null, explanation(`There is no plan: ${/** @type {Error} */ (error).message}.`))
    }
    if (asked === edition) shown.replaceChildren(...h('div', null, content).childNodes)
  }

  form.addEventListener('input', forget)
  form.addEventListener('submit', ask)
  return {
    waits: true,
    root: h('div', { class: 'diagnostics plan' }, h('h1', null, 'Plan a ring change'), form, shown),
    update(model) {
      const nodes = model.nodes.filter((node) => node.stage !== 'left')
      members.say(
        nodes.map((node) => [node.id, node.label, node.stage, node.here]),
        () => {
          forget()
          return table(['Node', 'Zone', 'Change', 'Weight'], nodes.map(choices), 'Members')
        },
      )
    },
  }
}
