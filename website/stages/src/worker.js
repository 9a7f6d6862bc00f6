// Runs one check: the judge (course/judge/src/web.rs) exchanges its lines with the JavaScript starter's library.

import { Cluster } from '../../../course/judge/starters/javascript/mds.js'
import { LoopGuard } from './loop-guard.js'

/** @import { Job, News } from './judge.js' */

/** The page gets the progress at most so often, because drawing it takes time from the check. */
const PROGRESS_INTERVAL_MS = 200
const CALLS_PER_CLOCK_READING = 32
/** Of what the code prints while it loads, the page gets the first lines, and the number of all. */
const LOADING_LINES_MAX = 200
/** UTF-8 needs at most so many bytes for one unit of a JavaScript string. */
const BYTES_PER_UNIT_MAX = 3

/** @type {import('./judge.js').Printed} */
const loading = { lines: [], count: 0 }
/** @type {(news: News) => void} */
const post = postMessage.bind(globalThis)
const tell = (/** @type {News} */ news) => post(news.verdict || news.problem ? { ...news, loading } : news)
const guard = new LoopGuard()
const decoder = new TextDecoder()
const encoder = new TextEncoder()

/** The function that source.js puts into each loop. @param {number} iterations @param {number} line */
function __guardLoop(iterations, line) {
  if (!guard.isEndless(iterations, line)) return
  const explanation =
    `A loop was stopped because it ran for too long (at database.js:${guard.line}). ` +
    'A method cannot wait: it has to return, and go on when a message or a timer arrives.'
  // The page then ends this worker. The student's code could catch an exception.
  tell({ problem: { kind: 'Endless loop', explanation } })
  for (;;);
}

/** @param {Job} job @param {Cluster} cluster */
function runJudge({ judge, stage, firstSeed }, cluster) {
  let answer = ''
  let calls = 0
  let toldAt = -Infinity
  /** @type {News} */
  let latest = {}
  /** @param {number} pointer @param {number} length @returns {Uint8Array} */
  const bytes = (pointer, length) => new Uint8Array(memory.buffer, pointer >>> 0, length)
  /** @type {Record<string, (pointer: number, length: number) => number | void>} */
  const worker = {
    send(pointer, length) {
      if (++calls % CALLS_PER_CLOCK_READING === 0 && performance.now() - toldAt > PROGRESS_INTERVAL_MS) {
        toldAt = performance.now()
        tell(latest)
      }
      guard.beginCall()
      answer = cluster.answer(decoder.decode(bytes(pointer, length)))
      return answer.length * BYTES_PER_UNIT_MAX
    },
    receive: (pointer, length) => encoder.encodeInto(answer, bytes(pointer, length)).written,
    publish(pointer, length) {
      latest = JSON.parse(decoder.decode(bytes(pointer, length)))
    },
  }
  const { exports } = new WebAssembly.Instance(judge, { worker })
  const memory = /** @type {WebAssembly.Memory} */ (exports.memory)
  const check = /** @type {(stage: number, firstSeed: number) => void} */ (exports.check)
  check(stage, firstSeed)
  tell(latest)
}

onmessage = async (/** @type {MessageEvent<Job>} */ { data: job }) => {
  Object.assign(globalThis, { __guardLoop })
  const source = `${job.code}\n//# sourceURL=database.js`
  const cluster = new Cluster(
    `data:text/javascript;charset=utf-8,${encodeURIComponent(source)}`,
    'database.js',
  )
  tell({})
  try {
    await cluster.load((line) => {
      if (loading.count++ < LOADING_LINES_MAX) loading.lines.push(line)
    })
  } catch (error) {
    return tell({ problem: { kind: 'The code does not load', explanation: `${cluster.describe(error)}.` } })
  }
  try {
    runJudge(job, cluster)
  } catch (error) {
    const explanation = `${error}. It may have run out of memory: look for data that grows without end.`
    tell({ problem: { kind: 'The judge has stopped', explanation } })
  }
}
