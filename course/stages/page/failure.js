// The page of `check --open`: the verdict above the drawn run.

import { h } from '../../../crates/http/page/js/dom.js'
import { draw } from './drawing.js'

/** @param {HTMLElement} main */
async function show(main) {
  const recording = await (await fetch('/run.ndjson')).text()
  const root = h('div')
  main.replaceChildren(root)
  const { events } = draw(root, recording)
  root.prepend(
    h(
      'header',
      null,
      h('p', { class: 'chapter' }, events[0].heading),
      h('h1', null, main.dataset.invariant),
      h('p', { class: 'why' }, main.dataset.detail),
    ),
  )
}

const main = /** @type {HTMLElement} */ (document.querySelector('main'))
show(main).catch((error) => main.replaceChildren(h('p', null, `The run could not be shown: ${error}`)))
