// The way through an experiment: guess, do, see, understand.

import { h, span } from '../dom.js'
import { fill, shown } from './experiments.js'

/**
 * @typedef {import('./experiments.js').Experiment} Experiment @typedef {import('./experiments.js').Cast} Cast
 * @typedef {{
 *   experiment: Experiment, course: import('./course.js').Course, cast: Cast, step: number, runs: boolean, strays: boolean,
 *   events: import('./types.js').Happening[], next: () => void, go: (at: number) => void, restart: () => void,
 *   other: () => void, isOther: boolean, panel?: Element,
 * }} View `step`: how many have been done; `runs`: the last of them still goes on; `strays`: somebody has done something else;
 * `isOther`: the same is played with other quorums
 */

const DONE = 'lab.done'

/** Experiments that somebody has come through, in this browser. @returns {string[]} */
export function finished() {
  try {
    return JSON.parse(localStorage.getItem(DONE) ?? '[]')
  } catch {
    return []
  }
}

/** @param {string} id */
function finish(id) {
  const all = finished()
  if (!all.includes(id)) localStorage.setItem(DONE, JSON.stringify([...all, id]))
}

export function guide() {
  const root = h('section', { class: 'guide' })
  /** @type {number | null} */
  let guess = null
  /** How far the experiment was when it was last drawn. */
  let drawnAt = ''

  /** @param {View} view */
  function draw(view) {
    const { experiment: e, course, cast, step, runs, strays } = view
    const text = (/** @type {string} */ t) => fill(t, cast)
    const over = step >= e.steps.length && !runs
    if (over) finish(e.id)
    root.replaceChildren(
      course.trail(e),
      h('h1', null, e.title),
      h('p', { class: 'why' }, text(e.question)),
      guesses(e, text, over, view),
      over ? learnt(view, text) : '',
      over ? (view.panel ?? '') : '',
      steps(view, text),
      over ? '' : (view.panel ?? ''),
      strays
        ? h(
            'p',
            { class: 'strays' },
            'You have added your own actions, so this text may not match the run. ',
            h('button', { type: 'button', onclick: view.restart }, 'Start over'),
          )
        : '',
    )
    // Only progress scrolls: a guess leaves the viewer where they are.
    const progress = `${step} ${runs}`
    if (step > 0 && progress !== drawnAt) reveal()
    drawnAt = progress
  }

  /** Brings the latest step or the conclusion into view. */
  function reveal() {
    // Beside a chapter the guide scrolls by itself, so that the picture stays in view.
    const answer = /** @type {HTMLElement | null} */ (root.querySelector('.guess:has(.right)'))
    root.scrollTop = answer?.offsetTop ?? root.scrollHeight
    // On a phone the guide has no box, and its parts scroll with the page, beneath the pictures.
    const conclusion = /** @type {HTMLElement | null} */ (root.querySelector('.learnt'))
    if (!conclusion || getComputedStyle(root).display !== 'contents') return
    const covered = [...(root.parentElement?.children ?? [])].map((part) => {
      const { position, top } = getComputedStyle(part)
      return position === 'sticky' ? parseFloat(top) + part.getBoundingClientRect().height : 0
    })
    conclusion.style.scrollMarginTop = `calc(${Math.max(...covered)}px + .5rem)`
    conclusion.scrollIntoView()
  }

  /** @param {Experiment} e @param {(t: string) => string} text @param {boolean} over @param {View} view */
  function guesses(e, text, over, view) {
    return h(
      'fieldset',
      { class: 'guess' },
      h('legend', null, text(e.guess.ask)),
      e.guess.options.map((option, i) => {
        const right = over && i === e.guess.right
        return h(
          'label',
          { class: right ? 'right' : over && guess === i ? 'wrong' : '' },
          h('input', {
            type: 'radio',
            name: 'guess',
            checked: guess === i,
            disabled: over,
            onchange: () => {
              guess = i
              draw(view)
            },
          }),
          h('span', null, text(option), right ? ' ✓' : ''),
        )
      }),
    )
  }

  /** @param {View} view @param {(t: string) => string} text */
  function steps({ experiment: e, cast, step, runs, events, next, go, isOther }, text) {
    return h(
      'ol',
      { class: 'steps' },
      e.steps.map((one, i) => {
        if (i === step)
          return h(
            'li',
            { class: 'now' },
            h('button', { type: 'button', class: `next ${runs ? '' : 'main'}`, onclick: next }, text(one.do)),
          )
        if (i > step) return h('li', { class: 'to-come' }, h('span', { class: 'do' }, text(one.do)))
        const now = i === step - 1 && runs // what there is to see is told when it has been seen
        const at = now ? undefined : shown(events, e, cast, i)[0]
        return h(
          'li',
          { class: now ? 'past runs' : 'past' },
          h('span', { class: 'do' }, text(one.do)),
          // The sentences describe the first run, and not that with other quorums.
          !now &&
            !isOther &&
            h(
              'p',
              null,
              text(one.see),
              at === undefined
                ? ''
                : [
                    ' ',
                    h(
                      'button',
                      {
                        type: 'button',
                        class: 'moment',
                        'aria-label': `Go to ${span(at)}`,
                        onclick: () => go(at),
                      },
                      span(at),
                    ),
                  ],
            ),
        )
      }),
    )
  }

  /** @param {View} view @param {(t: string) => string} text */
  function learnt({ experiment: e, course, restart, other, isOther }, text) {
    const title =
      guess === null
        ? 'Conclusion'
        : guess === e.guess.right
          ? 'Your prediction was right'
          : 'Your prediction was wrong'
    return h(
      'div',
      { class: 'learnt' },
      h('h2', null, title),
      h('p', null, text(isOther && e.again ? e.again.learnt : e.learnt)),
      e.again && !isOther && h('button', { type: 'button', onclick: other }, e.again.do),
      h(
        'div',
        { class: 'acts' },
        course.next(e),
        h('button', { type: 'button', onclick: restart }, 'Start over'),
      ),
    )
  }
  return {
    root,
    draw,
    forget() {
      guess = null
    },
    /** To the next step, for who goes by keys. */
    focus() {
      root.querySelector('button')?.focus({ preventScroll: true })
    },
  }
}
