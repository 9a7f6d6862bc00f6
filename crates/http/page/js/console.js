// Redis commands, typed as in redis-cli and run as the user who is logged in.
//
// Each request has a connection of its own, so this screen keeps what a connection would: the database of SELECT, and
// the commands between MULTI and EXEC.

import { chooser, KEYSPACES, nameOf, remember, usual } from './data/keyspaces.js'
import { linesOf, split } from './data/line.js'
import { count, h } from './dom.js'
import { run } from './redis.js'
import { session } from './session.js'
import { textOf } from './value.js'

const ENTRIES_MAX = 200 // commands in the log and in the history
const LETTERS_MAX = 200_000 // of one reply

/** Commands that ask for confirmation. */
const DESTRUCTIVE = ['FLUSHALL', 'FLUSHDB', 'SHUTDOWN']
/** Commands that answer with lines of text, which are shown without quotes. */
const REPORTS = ['INFO', 'CLIENT', 'CLUSTER', 'LATENCY', 'MEMORY']
/** Commands whose effect ends with the request. */
const OF_CONNECTION = ['WATCH', 'MDS.CONSISTENCY']

/** @typedef {{name: string, words: Uint8Array[], output: HTMLElement}} Entry */

/** Kept in memory only: a command may contain a password. @type {string[]} */
let history = []

/** @param {HTMLElement} output @param {string} text @param {string} [kind] */
function put(output, text, kind = '') {
  const cut = text.length > LETTERS_MAX ? `\n… and ${count(text.length - LETTERS_MAX)} more characters` : ''
  output.replaceChildren(h('pre', { class: kind || null }, text.slice(0, LETTERS_MAX), cut))
}

/** @param {string[]} parts */
async function screen([named = '']) {
  let db = KEYSPACES.includes(named) ? named : await usual()
  const leaving = new AbortController()
  const log = h('div', { class: 'log', role: 'log', tabindex: '0', 'aria-label': 'Commands and replies' })
  const field = h('textarea', {
    id: 'line',
    rows: 1,
    autocapitalize: 'none',
    autocomplete: 'off',
    spellcheck: 'false',
    placeholder: 'HGETALL user:1',
    onkeydown: pressed,
    oninput: fit,
  })
  const prompt = h('span', { class: 'prompt', 'aria-hidden': 'true' })
  const choice = chooser(db, select)
  /** An open transaction, and the commands that were entered with it. @type {Entry[]} */
  const waiting = []
  let isInTransaction = false
  let recalled = history.length
  let running = Promise.resolve()

  /** @param {string} chosen */
  function select(chosen) {
    db = choice.select.value = chosen
    remember(db)
    prompt.textContent = `${db}${isInTransaction ? '(TX)' : ''}>`
  }

  function fit() {
    field.rows = Math.min(10, field.value.split('\n').length)
  }

  /** @param {KeyboardEvent} event */
  function pressed(event) {
    if (event.key === 'Enter' && !event.shiftKey && !event.isComposing) return submit(event)
    const [before, after] = [
      field.value.slice(0, field.selectionStart),
      field.value.slice(field.selectionEnd),
    ]
    const step =
      event.key === 'ArrowUp' && !before.includes('\n')
        ? -1
        : event.key === 'ArrowDown' && !after.includes('\n')
          ? 1
          : 0
    if (!step || recalled + step < 0 || recalled + step > history.length) return
    event.preventDefault()
    recalled += step
    field.value = history[recalled] ?? ''
    fit()
  }

  /** @param {Event} event */
  function submit(event) {
    event.preventDefault()
    const text = field.value.trim()
    if (!text) return
    history = [...history.filter((one) => one !== text), text].slice(-ENTRIES_MAX)
    recalled = history.length
    field.value = ''
    fit()
    // In order, and each in the database that the one before has selected.
    running = running.then(() => enter(text)).finally(() => (log.scrollTop = log.scrollHeight))
  }

  /** Adds a line to the log, and gives the place of its reply. @param {string} line */
  function echo(line) {
    const output = h('div')
    log.append(
      h('div', null, h('p', null, h('span', { class: 'dim' }, `${prompt.textContent} `), line), output),
    )
    while (log.children.length > ENTRIES_MAX) log.firstElementChild?.remove()
    return output
  }

  /** Runs the lines of a text in one request, unless a transaction is still open. @param {string} text */
  async function enter(text) {
    let commands
    try {
      const lines = text.split('\n').filter((line) => line.trim())
      commands = lines.map((line) => ({ line, words: split(line) }))
    } catch (error) {
      return put(echo(text), `${/** @type {Error} */ (error).message}. Nothing was run.`, 'error')
    }
    const entries = commands.map((one) => ({ ...one, name: textOf(one.words[0])?.toUpperCase() ?? '' }))
    const grave = entries.find(({ name }) => DESTRUCTIVE.includes(name))
    if (grave && !confirm(`${nameOf(db)}: run ${grave.name}? This cannot be undone.`))
      return put(echo(text), 'Nothing was run.', 'dim')
    for (const { line, name, words } of entries) {
      const output = echo(line)
      if (['MULTI', 'EXEC', 'DISCARD'].includes(name)) isInTransaction = name === 'MULTI'
      put(output, isInTransaction ? 'Will be sent with EXEC.' : 'Running…', 'dim')
      waiting.push({ name, words, output })
    }
    log.scrollTop = log.scrollHeight
    if (!isInTransaction) await send(waiting.splice(0))
    select(db)
  }

  /** @param {Entry[]} entries */
  async function send(entries) {
    try {
      const replies = await run(
        db,
        entries.map(({ words }) => words),
        leaving.signal,
      )
      for (const [i, { name, words, output }] of entries.entries()) {
        const reply = replies[i]
        const report = REPORTS.includes(name) && reply instanceof Uint8Array && textOf(reply)
        const lines = report ? report.trimEnd().split(/\r?\n/) : linesOf(reply)
        if (name === 'SELECT' && lines[0] === 'OK' && db !== 'cluster') db = String(Number(textOf(words[1])))
        if (OF_CONNECTION.includes(name) && entries.length === 1)
          lines.push(
            `${name} applies only to the commands that are entered with it. Shift+Enter adds a line.`,
          )
        put(output, lines.join('\n'), reply instanceof Error ? 'error' : '')
      }
    } catch (error) {
      const { status, message } = /** @type {Error & {status?: number}} */ (error)
      const outcome =
        status && status !== 502 && status !== 504 ? 'Nothing was run.' : 'The outcome is unknown.'
      for (const { output } of entries) put(output, `${message}. ${outcome}`, 'error')
    }
  }

  select(db)
  return {
    root: h(
      'div',
      { class: 'console' },
      h('h1', null, 'Console'),
      h('div', { class: 'toolbar' }, choice.root),
      log,
      h(
        'form',
        { class: 'entry', onsubmit: submit },
        h('label', { for: 'line', class: 'heard' }, 'Command'),
        prompt,
        field,
        h('button', { class: 'main' }, 'Run'),
      ),
      h(
        'p',
        { class: 'dim small' },
        'Commands run with your permissions, and are quoted as in redis-cli. The up arrow recalls earlier commands, and Shift+Enter adds a line. A blocking command waits for 10 s at most. SUBSCRIBE and MONITOR need a Redis client.',
      ),
    ),
    close: () => leaving.abort(),
  }
}

session.addEventListener('change', () => (history = []))

export { screen as console }
