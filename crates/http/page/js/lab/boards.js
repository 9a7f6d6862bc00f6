// Diagrams below the picture of an experiment, which follow the player's time.

import { history } from './history.js'
import { logs } from './logs.js'

/**
 * `show` takes another run, with the steps that were done in it. `draw` takes the moment that is
 * shown, and the latest that has been.
 * @typedef {{
 *   root: HTMLElement,
 *   show: (run: import('./run.js').Run, steps: {at: number, client?: string}[]) => void,
 *   draw: (state: import('./state.js').State, seen: number) => void,
 * }} Board
 */

/**
 * By the name that an experiment gives in `board`.
 * @type {Record<string, (experiment: import('./experiments.js').Experiment) => Board>}
 */
export const BOARDS = { history, logs }
