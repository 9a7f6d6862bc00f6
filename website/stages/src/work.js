// A student's code and progress, in the browser's storage and in a file.
//
// Each stage has an item of its own, so tabs with different stages do not overwrite each other.

/**
 * @typedef {object} Attempt
 * @property {string} code what the editor shows
 * @property {boolean} passed some version of the code has passed the stage
 * @property {string} [passedCode] that version. Version 0.6.0 did not keep it.
 * @property {string} [replacedCode] what "Start from…" or a file has last replaced
 */

const FORMAT = 'mydatastore-stages-1'

const keyOf = (/** @type {number} */ stage) => `${FORMAT}/${stage}`

/** @param {any} data @returns {data is Attempt} */
const isAttempt = (data) =>
  typeof data?.code === 'string' &&
  typeof data.passed === 'boolean' &&
  [data.passedCode, data.replacedCode].every((code) => code === undefined || typeof code === 'string')

/** @param {() => string | null} read @returns {any} null if the text cannot be read, or is no JSON */
function parse(read) {
  try {
    return JSON.parse(read() ?? 'null')
  } catch {
    return null
  }
}

export class Work {
  /** What the browser has refused to store. @type {Map<number, Attempt>} */
  unstored = new Map()

  /** @param {number[]} stages @param {string} starter the code of a stage that was not begun @param {() => void} onRefusal */
  constructor(stages, starter, onRefusal) {
    this.stages = stages
    this.starter = starter
    this.onRefusal = onRefusal
  }

  /** @param {number} stage @returns {Attempt | undefined} */
  get(stage) {
    const data = this.unstored.get(stage) ?? parse(() => localStorage.getItem(keyOf(stage)))
    return isAttempt(data) ? data : undefined
  }

  /** @param {number} stage @returns {'open' | 'passed' | 'outdated'} outdated: passed, but not with the current code */
  progress(stage) {
    const attempt = this.get(stage)
    return !attempt?.passed ? 'open' : attempt.code === attempt.passedCode ? 'passed' : 'outdated'
  }

  /** @param {number} stage @param {string} code */
  edit(stage, code) {
    this.#change(stage, { code })
  }

  /** @param {number} stage @param {string} passedCode what was judged, which the student may have edited since */
  pass(stage, passedCode) {
    this.#change(stage, { passed: true, passedCode })
  }

  /** Keeps the old code. A mere copy of code that is kept elsewhere does not displace the last one. @param {number} stage @param {string} code */
  replace(stage, code) {
    const { code: old = code, replacedCode, passedCode } = this.get(stage) ?? {}
    const others = this.stages.filter((other) => other !== stage).map((other) => this.get(other)?.code)
    const isCopy =
      old === this.starter || (replacedCode !== undefined && [passedCode, ...others].includes(old))
    this.#change(stage, { code, replacedCode: old === code || isCopy ? replacedCode : old })
  }

  /** Takes the code of a file, and the progress of both. @param {number} stage @param {Attempt} theirs */
  merge(stage, theirs) {
    this.replace(stage, theirs.code)
    const ours = this.get(stage)
    this.#change(stage, {
      passed: ours?.passed || theirs.passed,
      passedCode: theirs.passedCode === theirs.code ? theirs.code : (ours?.passedCode ?? theirs.passedCode),
      replacedCode: ours?.replacedCode ?? theirs.replacedCode,
    })
  }

  /** @param {number} stage @param {Partial<Attempt>} changes */
  #change(stage, changes) {
    const attempt = { code: this.starter, passed: false, ...this.get(stage), ...changes }
    try {
      localStorage.setItem(keyOf(stage), JSON.stringify(attempt))
      this.unstored.delete(stage)
    } catch {
      this.unstored.set(stage, attempt)
      this.onRefusal()
    }
  }

  toFile() {
    const stages = Object.fromEntries(this.stages.map((stage) => [stage, this.get(stage)]))
    return JSON.stringify({ format: FORMAT, stages }, null, 2)
  }

  /** The attempts in a file, which are not stored yet. @param {string} text @returns {[number, Attempt][]} */
  parseFile(text) {
    const file = parse(() => text)
    if (file?.format !== FORMAT || !file.stages) throw new Error('this page has not saved it')
    return Object.entries(file.stages).map(([stage, attempt]) => {
      if (!this.stages.includes(Number(stage)) || !isAttempt(attempt)) throw new Error('it is damaged')
      return [Number(stage), attempt]
    })
  }
}
