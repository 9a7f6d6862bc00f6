// Reads a student's code before it runs. A browser tells the line of neither a syntax error in a module nor an endless loop.

import { parse } from 'acorn'
import { fullAncestor } from 'acorn-walk'

/** The global function that each loop calls with its count of iterations and its line. */
const GUARD = '__guardLoop'
const LOOP = /^(For(In|Of)?|(Do)?While)Statement$/

/** @param {string} code */
const treeOf = (code) => parse(code, { ecmaVersion: 'latest', sourceType: 'module', locations: true })

/** @param {string} code @returns {{message: string, line: number, offset: number} | null} */
export function syntaxError(code) {
  try {
    const foreign = treeOf(code).body.find((statement) => 'source' in statement && statement.source)
    if (!foreign) return null
    const message = 'The page runs this one file, so it cannot import another'
    return { message, line: foreign.loc?.start.line ?? 1, offset: foreign.start }
  } catch (error) {
    const { message, loc, pos } = /** @type {Error & {loc?: {line: number}, pos?: number}} */ (error)
    return { message: message.replace(/ \(\d+:\d+\)$/, ''), line: loc?.line ?? 1, offset: pos ?? 0 }
  }
}

/** The code with a guard in each loop. Every line keeps its number. @param {string} code */
export function withLoopGuards(code) {
  /** Of those at one offset, the lower rank comes first. @type {{offset: number, rank: number, text: string}[]} */
  const insertions = []
  /** @param {import('acorn').Node} node @param {number} rank @param {string} statement */
  const wrap = (node, rank, statement) =>
    insertions.push(
      { offset: node.start, rank, text: `{${statement};` },
      { offset: node.end, rank: 0, text: '}' },
    )

  fullAncestor(treeOf(code), (node, _, ancestors) => {
    if (!LOOP.test(node.type)) return
    // A label has to stay directly before its loop.
    let outermost = ancestors.length - 1
    while (ancestors[outermost - 1].type === 'LabeledStatement') outermost--
    const { body, loc } = /** @type {import('acorn').WhileStatement} */ (node)
    wrap(body, 1, `${GUARD}(++__iterations,${loc?.start.line})`)
    wrap(ancestors[outermost], 2, 'let __iterations=0')
  })
  insertions.sort((left, right) => left.offset - right.offset || left.rank - right.rank)
  const pieces = insertions.map(({ offset, text }, i) => text + code.slice(offset, insertions[i + 1]?.offset))
  return code.slice(0, insertions[0]?.offset) + pieces.join('')
}
