// A student's code and progress, in the browser's storage and in a file.
//
// Each stage has an item of its own, so tabs with different stages do not overwrite each other.

/** @typedef {{code: string, passed: boolean}} Attempt `passed`: some version of the code has passed the stage. */

const FORMAT = 'mydatastore-stages-1'

const keyOf = (/** @type {number} */ stage) => `${FORMAT}/${stage}`

/** @param {any} data @returns {data is Attempt} */
const isAttempt = (data) => typeof data?.code === 'string' && typeof data.passed === 'boolean'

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

  /** @param {number[]} stages @param {() => void} onRefusal */
  constructor(stages, onRefusal) {
    this.stages = stages
    this.onRefusal = onRefusal
  }

  /** @param {number} stage @returns {Attempt | undefined} */
  get(stage) {
    const data = this.unstored.get(stage) ?? parse(() => localStorage.getItem(keyOf(stage)))
    return isAttempt(data) ? data : undefined
  }

  /** @param {number} stage @param {Attempt} attempt */
  set(stage, { code, passed }) {
    try {
      localStorage.setItem(keyOf(stage), JSON.stringify({ code, passed }))
      this.unstored.delete(stage)
    } catch {
      this.unstored.set(stage, { code, passed })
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
