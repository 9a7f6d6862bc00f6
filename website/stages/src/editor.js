// CodeMirror, with the calls of `ctx` as completions, and with syntax errors marked while one types.

import { indentWithTab, isolateHistory } from '@codemirror/commands'
import { javascript, javascriptLanguage } from '@codemirror/lang-javascript'
import { syntaxHighlighting } from '@codemirror/language'
import { linter } from '@codemirror/lint'
import { EditorView, keymap } from '@codemirror/view'
import { classHighlighter } from '@lezer/highlight'
import { basicSetup } from 'codemirror'
import { syntaxError } from './source.js'

/** The parameters of each member. @type {Record<keyof import('../../../course/judge/starters/javascript/mds.js').Context, string>} */
const CONTEXT = {
  id: '',
  members: '',
  peers: '',
  now: '',
  send: '(node, message)',
  reply: '(id, response)',
  setTimer: '(delayMs, timer)',
  append: '(record)',
  sync: '()',
  note: '(text)',
  random: '(bound)',
  hash: '(text)',
  reportAlive: '(nodes)',
  reportLeader: '(term, leader)',
  reportApplied: '(index, id)',
}

/** @type {import('@codemirror/autocomplete').CompletionSource} */
function autocomplete(context) {
  const typed = context.matchBefore(/\bctx\.\w*/)
  const options = Object.entries(CONTEXT).map(([label, detail]) => ({
    label,
    detail,
    type: detail ? 'method' : 'property',
  }))
  return typed && { from: typed.from + 'ctx.'.length, options, validFor: /^\w*$/ }
}

/** @type {import('@codemirror/lint').LintSource} */
function lint({ state }) {
  const error = syntaxError(state.doc.toString())
  if (!error) return []
  const { offset, message } = error
  return [{ from: offset, to: state.doc.lineAt(offset).to, severity: 'error', message }]
}

export class Editor {
  /** @param {HTMLElement} parent @param {string} code @param {() => void} onChange */
  constructor(parent, code, onChange) {
    const extensions = [
      basicSetup,
      keymap.of([indentWithTab]),
      javascript(),
      javascriptLanguage.data.of({ autocomplete }),
      syntaxHighlighting(classHighlighter),
      linter(lint),
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ 'aria-label': 'database.js', tabindex: '0' }),
      EditorView.updateListener.of((update) => update.docChanged && onChange()),
    ]
    this.view = new EditorView({ parent, doc: code, extensions })
  }

  get code() {
    return this.view.state.doc.toString()
  }

  /** One undo brings the old code back. @param {string} code */
  replace(code) {
    if (code === this.code) return
    const changes = { from: 0, to: this.view.state.doc.length, insert: code }
    this.view.dispatch({ changes, annotations: isolateHistory.of('full') })
  }

  /** @param {number} line */
  goTo(line) {
    const { doc } = this.view.state
    const { from, to } = doc.line(Math.max(1, Math.min(line, doc.lines)))
    this.view.dispatch({
      selection: { anchor: from, head: to },
      effects: EditorView.scrollIntoView(from, { y: 'center' }),
    })
    this.view.focus()
  }
}
