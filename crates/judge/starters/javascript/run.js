// Runs your nodes for the judge: node run.js database.js

import { basename } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import { Cluster } from './mds.js'

const file = process.argv[2] ?? 'database.js'
const cluster = new Cluster(import.meta.resolve(pathToFileURL(file).href), basename(file))
await cluster.load()
createInterface({ input: process.stdin }).on('line', (line) => {
  process.stdout.write(`${cluster.answer(line)}\n`)
})
