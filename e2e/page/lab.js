// A lab of real nodes for the tests, with a directory and ports of its own.

import { execFile, spawn } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
const PORTS = Number(process.env.PORT_OFFSET ?? 4100)

/** Starts so many nodes and comes back when all serve. @param {string} binary @param {number} nodes */
export async function start(binary, nodes) {
  const dir = await mkdtemp(join(tmpdir(), 'mydatastore-page-'))
  const options = ['--dir', dir, '--port-offset', String(PORTS)]
  const lab = spawn(binary, ['lab', '--nodes', String(nodes), '--n', '3', ...options], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = new Promise((resolve) => lab.once('exit', resolve))
  let said = ''
  await new Promise((ready, failed) => {
    lab.stdout.on('data', (data) => {
      said += data
      if (said.includes(`ready: ${nodes} of ${nodes} nodes`)) ready(null)
    })
    ended.then((code) => failed(new Error(`the lab ended with ${code}: ${said}`)))
  })
  const host = (/** @type {number} */ node) => `127.0.0.1:${8100 + PORTS + node}`
  return {
    /** The page of a node. @param {number} node from 1 */
    url: (node) => `http://${host(node)}/`,
    /** The single-Redis port of a node. @param {number} node from 1 */
    singlePort: (node) => 6100 + PORTS + node,
    /** Breaks or mends something: `lab('kill-node', '2')`. @param {string[]} words */
    lab: (...words) => run(binary, ['lab', ...words, '--dir', dir]),
    /** The command line, at the first node. @param {string[]} words @param {NodeJS.ProcessEnv} [env] */
    command: async (words, env) => {
      const options = { env: { ...process.env, MYDATASTORE_NODE: host(1), ...env } }
      return (await run(binary, words, options)).stdout
    },
    stop: async () => {
      lab.kill('SIGINT')
      await ended
      await rm(dir, { recursive: true, force: true })
    },
  }
}
