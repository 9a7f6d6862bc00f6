// The page of one stage, which the address names: `?stage=4`. It connects the editor, the stored work and the judge.

import { h, list } from '../../../crates/http/page/js/dom.js'
import { themes } from '../../../crates/http/page/js/theme.js'
import { Editor } from './editor.js'
import { check } from './judge.js'
import { reference, render, stages } from './manual.js'
import { tabs } from './tabs.js'
import { VerdictPanel } from './verdict.js'
import { Work } from './work.js'

const FILE_BYTES_MAX = 2_000_000
const PROGRESS = { open: '', passed: ' (passed)', outdated: ' (passed earlier: check the current code)' }
const WELCOME =
  'You write one node of a database, and a simulator runs it under crashes and partitions. Press Check to see how the starter fails. The Reference lists all that a node can do.'

const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id))
const warn = (/** @type {string} */ text) => element('notice').replaceChildren(text)
const announce = (/** @type {string} */ text) => element('status').replaceChildren(text)

const work = new Work(
  stages.map(({ number }) => number),
  ASSETS.starter,
  () => warn('This browser does not store your work. Save it to a file before you leave this stage.'),
)
const isPassed = (/** @type {number} */ number) => work.get(number)?.passed ?? false
const named = Number(new URLSearchParams(location.search).get('stage'))
const stage = stages[named - 1] ?? stages.find(({ number }) => !isPassed(number)) ?? stages[0]

const sources = /** @type {HTMLSelectElement} */ (element('source'))
const picker = /** @type {HTMLInputElement} */ (element('file'))
const showTab = tabs(element('tabs'))
const editor = new Editor(element('editor'), work.get(stage.number)?.code ?? ASSETS.starter, () => {
  panel.compare(editor.code)
  // What has come from another tab is not written back, where it could replace a later change.
  if (editor.code === work.get(stage.number)?.code) return
  work.edit(stage.number, editor.code)
  showProgress()
  announce(work.unstored.size > 0 ? 'Not saved' : 'Saved in this browser')
})
const panel = new VerdictPanel(element('verdict'), {
  next: stages[stage.number],
  goToLine: (line) => editor.goTo(line),
  checkFrom(seed) {
    firstSeed = seed
    runCheck()
  },
})

/** It stays after a failure, so that the next check meets the same run again. */
let firstSeed = 1
/** @type {AbortController | null} */
let running = null

async function runCheck() {
  running?.abort()
  const mine = (running = new AbortController())
  element('check').textContent = 'Stop'
  announce('Checking…')
  showTab('verdict')
  element('tabs').scrollIntoView({ block: 'nearest' })
  const job = { code: editor.code, stage: stage.number, firstSeed }
  /** @type {import('./judge.js').Outcome} */
  const outcome = await check(job, mine.signal, panel.begin()).catch((error) => ({
    problem: { kind: 'The check could not run', explanation: String(error) },
  }))
  if (running !== mine) return
  running = null
  element('check').textContent = 'Check'
  const { verdict, problem } = outcome
  if (verdict?.passed) work.pass(stage.number, job.code)
  const result = verdict?.passed ? 'Passed' : ((problem ?? verdict?.failure)?.kind ?? 'Stopped')
  announce(editor.code === job.code ? result : `${result}, with earlier code`)
  showWork()
  showTab('verdict')
  panel.show(outcome, job.code)
  panel.compare(editor.code)
}

/** What "Start from…" offers, by the values of its options. @returns {Map<string, {label: string, code: string}>} */
function startingPoints() {
  const { code, passedCode, replacedCode } = work.get(stage.number) ?? {}
  const points = new Map([['0', { label: 'The starter', code: ASSETS.starter }]])
  if (replacedCode !== undefined && replacedCode !== code)
    points.set('replaced', { label: 'My code that was replaced', code: replacedCode })
  if (passedCode !== undefined && passedCode !== code)
    points.set('passed', { label: 'My code that passed', code: passedCode })
  for (const { number, title } of stages) {
    const other = number !== stage.number && work.get(number)
    if (other) points.set(String(number), { label: `My stage ${number}: ${title}`, code: other.code })
  }
  return points
}

function showProgress() {
  const links = stages.map(({ number, title }) => {
    const progress = work.progress(number)
    const label = `Stage ${number}: ${title}${PROGRESS[progress]}`
    const state = { class: progress, 'aria-current': number === stage.number && 'page' }
    return h('a', { href: `?stage=${number}`, title: label, 'aria-label': label, ...state }, number)
  })
  element('stages').replaceChildren(...links)
  sources.replaceChildren(
    h('option', { hidden: true }, 'Start from…'),
    ...[...startingPoints()].map(([value, { label }]) => h('option', { value }, label)),
  )
}

/** Shows what is stored, which a file or another tab may have changed. */
function showWork() {
  showProgress()
  editor.replace(work.get(stage.number)?.code ?? editor.code)
}

/** @param {string} code */
function replaceCode(code) {
  work.replace(stage.number, code)
  showWork()
  editor.view.focus()
  announce('“Start from…” brings your code back')
}

function saveFile() {
  const href = URL.createObjectURL(new Blob([work.toFile()], { type: 'application/json' }))
  h('a', { href, download: 'my-database.json' }).click()
}

/** @param {File} file */
async function openFile(file) {
  if (file.size > FILE_BYTES_MAX) throw new Error(`it has more than ${FILE_BYTES_MAX / 1e6} MB`)
  const text = await file.text()
  if (file.name.endsWith('.js')) return replaceCode(text)
  const attempts = work.parseFile(text)
  const replaced = attempts.filter(([number, { code }]) => (work.get(number)?.code ?? code) !== code)
  const names = list(replaced.map(([number]) => `stage ${number}`))
  if (names && !confirm(`Replace your code of ${names} with that of the file?`)) return
  for (const [number, attempt] of attempts) work.merge(number, attempt)
  showWork()
  announce(`Opened ${file.name}`)
}

history.replaceState(null, '', `?stage=${stage.number}`)
document.title = `Stage ${stage.number}: ${stage.title} · MyDataStore`
element('title').append(`${stage.number}. ${stage.title}`)
if (stage.number === 1) element('goal').append(h('div', { class: 'welcome' }, WELCOME))
element('goal').append(...stage.text.map(render))
element('reference').append(...reference.map(render))
themes(element('theme'))
showWork()

element('check').onclick = () => (running ? running.abort() : runCheck())
for (const button of ['check', 'save', 'open']) element(button).removeAttribute('disabled')
element('save').onclick = saveFile
element('open').onclick = () => picker.click()
picker.onchange = async () => {
  const [file] = picker.files ?? []
  warn('')
  if (file) await openFile(file).catch((error) => warn(`Cannot open ${file.name}: ${error.message}.`))
  picker.value = ''
}
sources.onchange = () => {
  replaceCode(startingPoints().get(sources.value)?.code ?? editor.code)
}
addEventListener('storage', showWork)
addEventListener('pageshow', showWork)
addEventListener('beforeunload', (event) => work.unstored.size > 0 && event.preventDefault())
addEventListener(
  'keydown',
  (event) => {
    if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey)) return
    // The editor would insert a line.
    event.stopPropagation()
    event.preventDefault()
    runCheck()
  },
  { capture: true },
)
