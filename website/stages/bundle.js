// Writes the page into a folder. `build` runs this, with Cargo's JSON messages on standard input.
//
// The script contains the judge, the worker and the texts. So the page fetches nothing, and also works from a disk.

import { copyFileSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { buildSync } from 'esbuild'

const out = process.argv[2]
const read = (/** @type {string | number} */ file) => readFileSync(file, 'utf8')

/** @type {{manifest_path: string, filenames: string[]}[]} */
const crates = read(0)
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line))
  .filter(({ reason }) => reason === 'compiler-artifact')
const judge = crates.flatMap(({ filenames }) => filenames).find((file) => file.endsWith('.wasm'))
if (!judge) throw new Error('Cargo has built no WebAssembly module')

// Errors about a student's class quote the library's names, so the worker keeps them.
const worker = buildSync({ entryPoints: ['src/worker.js'], bundle: true, write: false })
/** @type {typeof ASSETS} */
const assets = {
  judge: readFileSync(judge, 'base64'),
  worker: worker.outputFiles[0].text,
  manual: read('../../docs/learn/build-your-own.md'),
  starter: read('../../course/judge/starters/javascript/database.js'),
}
buildSync({
  entryPoints: ['src/main.js', 'style.css'],
  entryNames: 'stages',
  outdir: out,
  bundle: true,
  minify: true,
  define: { ASSETS: JSON.stringify(assets) },
})
copyFileSync('index.html', join(out, 'index.html'))
copyFileSync('../../crates/http/page/icon.svg', join(out, 'icon.svg'))

const packages = Object.entries(JSON.parse(read('package-lock.json')).packages)
const folders = new Set([
  ...packages.filter(([folder, { dev }]) => folder && !dev).map(([folder]) => folder),
  ...crates.map((crate) => dirname(crate.manifest_path)),
])
const notices = [...folders].flatMap((folder) =>
  readdirSync(folder)
    .filter((file) => /^LICENSE(-MIT)?$/.test(file))
    .map(
      (file) => `== ${folder.split('node_modules/')[1] ?? basename(folder)}\n\n${read(join(folder, file))}`,
    ),
)
writeFileSync(join(out, 'THIRD-PARTY.txt'), notices.sort().join('\n'))
