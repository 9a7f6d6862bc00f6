// Runs your nodes for the judge.
//
//   node run.js database.js
//   node run.js my-database.json STAGE     a stage of the work that was saved in the browser

import { readFileSync, realpathSync } from 'node:fs'
import { basename } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import { Cluster } from './mds.js'

/** @param {string} file @param {string} stage */
function saved(file, stage) {
  const code = JSON.parse(readFileSync(file, 'utf8')).stages?.[stage]?.code
  if (typeof code !== 'string') {
    console.error(`${file} has no code for stage ${stage}`)
    process.exit(1)
  }
  return new Cluster(`data:text/javascript;base64,${Buffer.from(code).toString('base64')}`, 'database.js')
}

const [file = 'database.js', stage] = process.argv.slice(2)
const cluster = stage
  ? saved(file, stage)
  : new Cluster(pathToFileURL(realpathSync(file)).href, basename(file))
await cluster.load()
createInterface({ input: process.stdin }).on('line', (line) => {
  process.stdout.write(`${cluster.answer(line)}\n`)
})
