// Runs your nodes for the judge.
//
//   node run.js database.js
//   node run.js my-database.json STAGE     a stage of the work that was saved in the browser

import { readFileSync, realpathSync } from 'node:fs'
import { basename } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import { Cluster } from './mds.js'

/** An editor may have added a BOM, or saved the file as UTF-16. @param {string} file */
function readText(file) {
  const bytes = readFileSync(file)
  const encoding = { 0xff: 'utf-16le', 0xfe: 'utf-16be' }[bytes[0]] ?? 'utf-8'
  return new TextDecoder(encoding).decode(bytes)
}

/** @param {string} file @param {string} stage */
function saved(file, stage) {
  const code = JSON.parse(readText(file)).stages?.[stage]?.code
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
await cluster.load((line) => process.stderr.write(`${line}\n`))
createInterface({ input: process.stdin }).on('line', (line) => {
  process.stdout.write(`${cluster.answer(line)}\n`)
})
