// The lab: `#/lab` lists the experiments, `#/lab/free` has none, and each has an address of its own.

import { h } from './dom.js'
import { all } from './lab/experiments.js'
import { explain } from './lab/trouble.js'
import { Refusal } from './session.js'

/** Screens that are no run of the simulator. @type {Record<string, () => Promise<{root: Element, close?: () => void}>>} */
const SCREENS = {
  '': async () => (await import('./lab/contents.js')).contents(await all()),
  free: async () => (await import('./lab/free.js')).free(),
  living: async () => (await import('./lab/living.js')).living(),
  merkle: async () => (await import('./lab/merkle.js')).merkle(await all()),
  rings: async () => (await import('./lab/rings.js')).rings(await all()),
}

/** @param {string[]} parts */
export async function lab([id = '']) {
  if (Object.hasOwn(SCREENS, id)) return SCREENS[id]()
  const experiments = await all()
  const experiment = experiments.find((e) => e.id === id)
  if (!experiment)
    return {
      root: h(
        'div',
        null,
        h('h1', null, 'There is no such experiment.'),
        h('p', null, h('a', { href: '#/lab' }, 'All experiments')),
      ),
    }
  try {
    return await (await import('./lab/experiment.js')).experiment(experiment, experiments)
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    const back = h('p', { class: 'chapter' }, h('a', { href: '#/lab' }, 'Experiments'))
    return {
      root: h(
        'div',
        { class: 'page' },
        back,
        h('h1', null, experiment.title),
        h('div', { class: 'trouble' }, explain(error)),
      ),
    }
  }
}
