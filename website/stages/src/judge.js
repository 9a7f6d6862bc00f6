// Runs a check in a new worker, so that no code can block the page or affect the next check. Every check ends in one outcome.

import { syntaxError, withLoopGuards } from './source.js'

/**
 * @typedef {{judge: WebAssembly.Module, code: string, stage: number, firstSeed: number}} Job
 * @typedef {{trial: string, seed: number, isShrinking: boolean, passed: number, total: number}} Progress
 * @typedef {{kind: string, explanation: string, trial?: string, seed?: number, report?: string}} Problem
 * @typedef {{name: string, seeds: number, seeds_passed: number}} Trial
 * @typedef {{passed: boolean, first_seed: number, trials: Trial[], failure: Problem | null}} Verdict The line of `check --json`.
 * @typedef {{lines: string[], count: number}} Printed Some lines of the code's output, and the number of all.
 * @typedef {{verdict?: Verdict, recording?: string | null, problem?: Problem, loading?: Printed}} Outcome Empty if the check was stopped.
 * @typedef {Outcome & {progress?: Progress}} News A message of the worker. Each is a sign of life.
 */

/** The page counts ticks, so a machine that was asleep is not mistaken for a stuck worker. */
const TICK_MS = 500
const SILENT_TICKS_MAX = 20

/** @type {Problem} */
const STUCK = {
  kind: 'Endless loop',
  explanation: `Your code has made no progress for ${(TICK_MS * SILENT_TICKS_MAX) / 1000} seconds. Look for a recursion, a regular expression or an await that does not end.`,
}

const binary = atob(ASSETS.judge)
/** All workers share the module, and so what the browser has optimised in earlier checks. */
const compiled = WebAssembly.compile(new Uint8Array(binary.length).map((_, i) => binary.charCodeAt(i)))
const script = URL.createObjectURL(new Blob([ASSETS.worker], { type: 'text/javascript' }))

/**
 * @param {Omit<Job, 'judge'>} job @param {AbortSignal} signal @param {(progress: Progress) => void} onProgress
 * @returns {Promise<Outcome>}
 */
export async function check(job, signal, onProgress) {
  const error = syntaxError(job.code)
  if (error)
    return {
      problem: { kind: 'Syntax error', explanation: `${error.message} (at database.js:${error.line}).` },
    }
  const judge = await compiled
  if (signal.aborted) return {}
  const worker = new Worker(script)
  /** @type {ReturnType<typeof setInterval> | undefined} */
  let watchdog
  try {
    return await new Promise((resolve, reject) => {
      let silentTicks = 0
      signal.onabort = () => resolve({})
      worker.onerror = (event) => reject(new Error(event.message ?? 'the worker has not started'))
      worker.onmessage = (/** @type {MessageEvent<News>} */ { data }) => {
        silentTicks = 0
        watchdog ??= setInterval(
          () => ++silentTicks >= SILENT_TICKS_MAX && resolve({ problem: STUCK }),
          TICK_MS,
        )
        if (data.progress) onProgress(data.progress)
        if (data.verdict || data.problem) resolve(data)
      }
      worker.postMessage({ ...job, judge, code: withLoopGuards(job.code) })
    })
  } finally {
    clearInterval(watchdog)
    worker.onmessage = null
    worker.terminate()
  }
}
