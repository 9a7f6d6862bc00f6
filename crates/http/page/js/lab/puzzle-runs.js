// The puzzles, and their recorded runs. course/exercise/tests/puzzles writes the recordings and keeps them true.

import { parse } from './events.js'

/**
 * @typedef {{text: string, acts: string[]}} Step
 * @typedef {{
 *   id: string, title: string, topic: string, file: string, function: string, mistake: string, question: string,
 *   script: Step[], faults: Step[], answer: number[], why: string,
 * }} Puzzle
 * For each of the `outcomes`, `runs` has the indexes of the events with the bug and of those without it. An event is the
 * index of its field names in `shapes`, and then its values.
 * @typedef {{
 *   code: string[], outcomes: {faults: number[], is_solution: boolean}[], shapes: string[][], events: any[][], runs: number[][][],
 * }} Recording
 */

/** @param {string} path below the page's folder */
async function load(path) {
  const answer = await fetch(new URL(`../../${path}`, import.meta.url))
  if (!answer.ok) throw new Error(`${path} could not be loaded: ${answer.status}`)
  return answer.json()
}

/** @returns {Promise<Puzzle[]>} */
export const all = () => load('puzzles.json')

/** @param {Puzzle} puzzle @returns {Promise<Recording>} */
export const recording = (puzzle) => load(`puzzles/${puzzle.id}.json`)

/** The events of one run. @param {Recording} recorded @param {number[]} indexes */
export function eventsOf({ shapes, events }, indexes) {
  const lines = indexes.map((index) => {
    const [shape, ...values] = events[index]
    return JSON.stringify(Object.fromEntries(values.map((value, i) => [shapes[shape][i], value])))
  })
  return parse(lines.join('\n'))
}
