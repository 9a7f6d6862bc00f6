// One experiment on the screen: its text at the left, the run that its steps make beside it.

import { h } from '../dom.js'
import { keep, moment, wanted } from './address.js'
import { TIME_MAX, rounded } from './acts.js'
import { BOARDS } from './boards.js'
import { parse, simulate } from './events.js'
import { NODES, begins, parts, script } from './experiments.js'
import { guide } from './guide.js'
import { PANELS } from './panels.js'
import { recorded } from './recorded.js'
import { trouble } from './trouble.js'
import { Run } from './run.js'
import { Scene } from './scene.js'

/** @typedef {import('./experiments.js').Experiment} Experiment @typedef {import('./types.js').Act} Act */

/** So much of what comes after a step is fetched with it, milliseconds: messages may still be under way. */
const AFTER_MS = 50

/** @param {Experiment} e @param {import('./course.js').Course} course */
export async function experiment(e, course) {
  const quorum = e.quorum ?? [3, 2, 2]
  const [n, r, w] = quorum
  const start = wanted({ nodes: NODES, n, r, w })
  const isRecorded = course.host === 'site'
  if (isRecorded) Object.assign(start, { seed: 1, n, r, w, acts: [] })
  let { step } = start
  step = Math.min(step, e.steps.length)
  const recipe = {
    seed: start.seed,
    nodes: NODES,
    n: start.n,
    r: start.r,
    w: start.w,
    db: e.db,
    scenario: e.scenario,
    acts: /** @type {Act[]} */ ([]),
  }
  const [cluster] = isRecorded
    ? parse(await recorded(`${e.id}-opening`))
    : await simulate({ ...recipe, acts: [{ at: 0, what: 'get', args: ['1', e.key] }] }, 1)
  const cast = parts(cluster, e.key)
  /** What was done by hand besides. */
  let own = start.acts
  let runs = false
  let isOther = String([start.n, start.r, start.w]) === String(e.again?.quorum)
  const said = trouble()

  const board = e.board ? BOARDS[e.board](e) : undefined
  const watcher = { moved, stopped, drawn: board?.draw, hasSteps: true }
  const scene = new Scene(isRecorded ? watcher : { act, more, ...watcher })
  const text = guide()
  const root = h(
    'div',
    { class: 'lab' },
    text.root,
    scene.scene,
    board?.root,
    scene.told,
    scene.bar,
    scene.times,
    said.root,
  )

  const done = () => e.steps.slice(0, step).map(({ client }, i) => ({ at: begins(e, i), client }))
  const end = () => begins(e, step)
  const marks = () => done().map(({ at }, i) => ({ at, text: String(i + 1) }))

  /** @param {number} until */
  async function fetch(until) {
    recipe.acts = [...script(e, cast, step), ...own].sort((a, b) => a.at - b.at)
    const run = await said.during(isRecorded ? replayed() : Run.of(recipe, until))
    if (!run) return run
    board?.show(run, done())
    scene.show(run, { key: e.steps[step - 1]?.key ?? e.key, marks: marks() })
    return run
  }

  /** The recording, without the steps that are still to come. */
  async function replayed() {
    const events = parse(await recorded(isOther ? `${e.id}-again` : e.id))
    return Run.before(events, end(), end() || AFTER_MS)
  }

  /** The experiment's table, for the steps that have been seen. */
  function panel() {
    const seen = begins(e, runs ? step - 1 : step)
    const events = scene.run?.events.filter(({ at }) => at <= seen) ?? []
    return e.panel ? PANELS[e.panel](events, e.key) : undefined
  }

  async function next() {
    if (runs) scene.go(end()) // who is in a hurry sees the end of the step before
    const from = end()
    scene.player.at = from
    step++
    runs = true
    draw()
    const run = await fetch(end() + AFTER_MS)
    if (run === null) {
      step--
      runs = false
      draw()
    }
    if (!run) return
    scene.playStep(from, end())
    text.focus()
  }

  /** @param {string} what @param {string[]} args */
  async function act(what, args) {
    own = [...own, { at: rounded(scene.player.at), what, args }]
    scene.seen = scene.player.at
    if (await fetch(Math.max(end(), scene.player.at) + 400)) scene.play(scene.looked().beats.at(-1))
    draw()
  }

  /** @param {number} until */
  function more(until) {
    if (until < TIME_MAX) fetch(Math.min(TIME_MAX, until * 1.5 + 100))
  }

  function stopped() {
    if (runs && scene.player.at >= end()) {
      runs = false
      draw()
    }
  }

  function moved() {
    keep(
      e.id,
      {
        seed: recipe.seed,
        ...(String([recipe.n, recipe.r, recipe.w]) === String(quorum)
          ? {}
          : { n: recipe.n, r: recipe.r, w: recipe.w }),
        step,
        at: moment(scene.player.at),
      },
      own,
    )
  }

  /** The whole once more, with other quorums. */
  async function other() {
    const [n, r, w] = e.again?.quorum ?? quorum
    own = []
    isOther = runs = true
    Object.assign(recipe, { n, r, w, scenario: e.again?.scenario })
    draw()
    scene.player.halt()
    scene.player.at = scene.seen = begins(e, 0)
    if (await fetch(end() + AFTER_MS)) scene.playStep(begins(e, 0), end())
  }

  function restart() {
    Object.assign(recipe, { n, r, w, scenario: e.scenario })
    isOther = false
    own = []
    step = 0
    runs = false
    text.forget()
    scene.seen = 0
    scene.player.halt()
    scene.player.at = 0
    fetch(AFTER_MS).then(draw)
    moved()
  }

  const draw = () =>
    text.draw({
      experiment: e,
      course,
      panel: panel(),
      cast,
      step,
      runs,
      strays: own.length > 0,
      events: scene.run?.events ?? [],
      next,
      go(at) {
        scene.look(e.steps.findLast((_, i) => begins(e, i) <= at)?.key ?? e.key, scene.layer)
        scene.go(at)
      },
      restart,
      other,
      isOther,
    })

  scene.layer = e.layer
  scene.player.at = scene.seen = start.at
  await fetch(Math.max(end(), start.at) + AFTER_MS)
  draw()
  return { root, close: () => scene.close() }
}
