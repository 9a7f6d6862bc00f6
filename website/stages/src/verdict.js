// The panel with a check's progress and outcome. Whatever comes from the student's code becomes text, and never markup.

import { explanation, h, plural } from '../../../crates/http/page/js/dom.js'
import { draw } from '../../../course/stages/page/drawing.js'
import { inJavaScript } from './manual.js'

/**
 * @import { Outcome, Printed, Problem, Progress, Verdict } from './judge.js'
 * @import { Child } from '../../../crates/http/page/js/dom.js'
 * @typedef {{next?: import('./manual.js').Stage, goToLine(line: number): void, checkFrom(seed: number): void}} Owner
 */

const EXPLANATION_CHARS_MAX = 2000
/** Only the last lines of what the code has printed in the failing run are listed. */
const NOTES_MAX = 200

/** @param {string} tone @param {string} title @param {Child} aside @param {...Child} body */
const card = (tone, title, aside, ...body) =>
  h(
    'div',
    { class: `result ${tone}` },
    h('header', null, h('h2', null, title), h('small', { class: 'dim' }, aside)),
    body,
  )

/** @param {string} title @param {Child} body */
const folded = (title, body) => h('details', null, h('summary', null, title), body)

/** @param {string} title @param {Printed} printed @param {'first' | 'last'} which the lines that were kept @param {Child} [remark] */
function output(title, { lines, count }, which, remark) {
  const amount =
    lines.length < count ? `the ${which} ${lines.length} of ${plural(count, 'line')}` : plural(count, 'line')
  return folded(`${title} (${amount})`, [h('pre', null, lines.join('\n')), remark && h('p', null, remark)])
}

/** @param {string} label @param {() => void} onclick */
const button = (label, onclick) => h('button', { type: 'button', onclick }, label)

/** @param {Verdict} verdict */
function trialList({ trials, failure }) {
  const items = trials.map(({ name, seeds, seeds_passed: passed }) => {
    const state = name === failure?.trial ? 'failed' : passed === seeds && 'passed'
    return h('li', { class: state }, name, h('span', null, `${passed} of ${plural(seeds, 'seed')}`))
  })
  return h('ul', { class: 'trials' }, items)
}

export class VerdictPanel {
  /** @type {ReturnType<typeof draw> | undefined} */
  #drawing
  /** The code that the verdict is about. @type {string | undefined} */
  #judged
  #outdated = h('p', { class: 'outdated', hidden: true }, 'This verdict is about earlier code. Check again.')

  /** @param {HTMLElement} root @param {Owner} owner */
  constructor(root, owner) {
    this.root = root
    this.owner = owner
    this.show({})
  }

  /** Shows that a check runs, and returns the function that takes its progress. */
  begin() {
    const bar = h('progress', { 'aria-label': 'Seeds passed', value: 0 })
    const counter = h('span')
    const activity = h('p', null, 'Starting the simulator')
    this.#replace(card('running', 'Checking…', counter, bar, activity))
    return (/** @type {Progress} */ { trial, seed, isShrinking, passed, total }) => {
      bar.value = passed / total
      counter.textContent = `${passed} of ${total} seeds`
      activity.textContent = isShrinking
        ? `Seed ${seed} of “${trial}” fails. Shrinking the run…`
        : `Trial: ${trial}`
    }
  }

  /** @param {Outcome} outcome @param {string} [code] what was judged */
  show({ verdict, recording, problem, loading }, code) {
    const failure = problem ?? verdict?.failure
    if (failure) {
      this.#replace(this.#failure(failure))
      if (recording) this.#draw(recording)
      if (verdict) this.root.append(folded('All trials', trialList(verdict)))
    } else if (verdict) {
      this.#replace(this.#pass(verdict), trialList(verdict))
    } else {
      const advice =
        'Press Check to run your nodes under faults. A run that breaks a rule is shrunk, and drawn here.'
      this.#replace(card('idle', 'No verdict yet', null, h('p', null, advice)))
    }
    if (loading?.count)
      this.root.firstElementChild?.after(output('What your code printed while it loaded', loading, 'first'))
    if (failure || verdict) this.#judged = code
    this.root.querySelector('.result header')?.after(this.#outdated)
  }

  /** Marks the verdict as outdated while the editor has other code than was judged. @param {string} code */
  compare(code) {
    this.#outdated.hidden = this.#judged === undefined || this.#judged === code
  }

  /** @param {...Node} parts */
  #replace(...parts) {
    this.#drawing?.close()
    this.#drawing = this.#judged = undefined
    this.root.replaceChildren(...parts)
  }

  /** @param {Problem} problem */
  #failure({ kind, trial, seed, report, explanation: text }) {
    const line = Number(/\(at database\.js:(\d+)\)/.exec(text)?.[1])
    const shrinking = /shrunk from \d+ requests to \d+/.exec(report ?? '')?.[0]
    const sentence = inJavaScript(text.slice(0, EXPLANATION_CHARS_MAX))
      .replace('`start` of', '`constructor` of')
      .replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase())
    return card(
      'failed',
      kind,
      trial && [`${trial}, seed ${seed}`, shrinking && ` · ${shrinking}`],
      h('p', null, explanation(sentence)),
      line > 0 &&
        h(
          'div',
          { class: 'actions' },
          button(`Go to line ${line}`, () => this.owner.goToLine(line)),
        ),
    )
  }

  /** @param {Verdict} verdict */
  #pass({ trials, first_seed: firstSeed }) {
    const { next } = this.owner
    const counts = trials.map(({ seeds }) => seeds)
    const runs = counts.reduce((sum, count) => sum + count)
    return card(
      'passed',
      'Passed',
      `from seed ${firstSeed}`,
      h(
        'p',
        null,
        `Your nodes kept every rule in ${runs} runs. That is no proof: other seeds may still find a mistake.`,
      ),
      h(
        'div',
        { class: 'actions' },
        next && h('a', { class: 'next', href: `?stage=${next.number}` }, `Next: ${next.title}`),
        button('Try other seeds', () => this.owner.checkFrom(firstSeed + Math.max(...counts))),
      ),
    )
  }

  /** @param {string} recording */
  #draw(recording) {
    const canvas = h('div', { tabindex: -1 })
    this.root.append(canvas)
    this.#drawing = draw(canvas, recording)
    const notes = this.#drawing.events.filter((event) => /^node \d+ notes: /.test(event.text ?? ''))
    const lines = notes.slice(-NOTES_MAX).map(({ at, text }) => `${at.toFixed(1).padStart(7)}  ${text}`)
    const isWhole = this.#drawing.events.some((event) => event.kind === 'broken')
    const count = this.#drawing.events.find((event) => event.kind === 'cluster')?.notes ?? 0
    const remark =
      !isWhole && 'The recording ends before the run does, so later lines are counted, but not listed.'
    if (count > 0) canvas.before(output('What your code printed', { lines, count }, 'last', remark))
  }
}
