// Elements, made of text, and figures as people say them. Nothing in this program turns a string into markup, so a key
// named "<script>" is a name. Text that others write passes `lines` or `plain`, here at the latest.

const SVG = 'http://www.w3.org/2000/svg'

/** @typedef {Record<string, any> | null} Props */
/** @typedef {any} Child a node, text, or a list of them; what is null, undefined or false is left out */

/** What is left to append of children. @param {Child} children @returns {(Node | string)[]} */
const pieces = (children) =>
  [children]
    .flat(9)
    .filter((c) => c !== null && c !== undefined && c !== false)
    .map((c) => (c instanceof Node ? c : lines(String(c))))

/** @template {Element} E @param {E} element @param {Props} props @param {Child[]} children @returns {E} */
function fill(element, props, children) {
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === undefined || value === null || value === false) continue
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value)
    else element.setAttribute(name, value === true ? '' : value)
  }
  element.append(...pieces(children))
  return element
}

/**
 * An HTML element: `h('p', {class: 'dim'}, 'text', child)`.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} name @param {Props} [props] @param {...Child} children @returns {HTMLElementTagNameMap[K]}
 */
export const h = (name, props = null, ...children) => fill(document.createElement(name), props, children)

/**
 * An SVG element.
 * @template {keyof SVGElementTagNameMap} K
 * @param {K} name @param {Props} [props] @param {...Child} children @returns {SVGElementTagNameMap[K]}
 */
export const s = (name, props = null, ...children) =>
  fill(document.createElementNS(SVG, name), props, children)

/**
 * A part of a screen that is made anew only when what it says has changed, so that focus and selection stay.
 * @param {keyof HTMLElementTagNameMap} name @param {Props} [props]
 */
export function part(name, props) {
  const root = h(name, props)
  /** @type {string | undefined} */
  let last
  return {
    root,
    /** @param {any} key what it says, as JSON has it @param {() => Child} make */
    say(key, make) {
      const now = JSON.stringify(key)
      if (now === last) return
      last = now
      root.replaceChildren(...pieces(make()))
    },
  }
}

/** Text in which names such as `node-1`, and flags such as `--wait`, stay in one line. @param {string} text */
export const prose = (text) =>
  text.split(/(\S*-\S*)/).map((piece, i) => (i % 2 ? h('span', { class: 'whole' }, piece) : piece))

/** Prose of a node, in which backticks enclose commands and settings. @param {string} text @returns {Child} */
export const explanation = (text) =>
  text.split(/(?<!\S)`([^`]+)`/).map((piece, i) => (i % 2 ? h('code', null, prose(piece)) : prose(piece)))

/** A URL or a list of addresses. A line breaks after a comma or the password, and not in a port. @param {string} text @returns {Child} */
export const addresses = (text) =>
  text.split(/(?<=[,@])/).map((piece) => h('span', { class: 'whole' }, piece))

/** Writes prose into an element, if that says something else. @param {Element} element @param {string} text */
export function write(element, text) {
  if (element.textContent !== lines(text)) element.replaceChildren(...pieces(prose(text)))
}

/** Characters that cannot be seen, or turn around what stands behind them. */
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Co}\u115f\u1160\u3164\uffa0]/gu

const number = (/** @type {string} */ c) => `\\u${(c.codePointAt(0) ?? 0).toString(16).padStart(4, '0')}`

/** Text of others, in one line: what would be invisible, or turn the text around, is shown by its number. */
export const plain = (/** @type {any} */ text) => String(text).replace(HIDDEN, number)

/** The same over several lines: breaks and tabs stay. */
export const lines = (/** @type {string} */ text) =>
  text.replace(HIDDEN, (c) => (c === '\n' || c === '\t' ? c : number(c)))

/** A whole number with thin spaces, for people. @param {number} n */
export const count = (n) =>
  Math.round(n)
    .toString()
    .replace(/\B(?=(\d{3})+$)/g, '\u202f')

/** About how many, in two digits: a sentence should not change every second. @param {number} n */
export function about(n) {
  const unit = 10 ** Math.max(0, Math.floor(Math.log10(Math.max(1, n))) - 1)
  return n < 20 ? count(n) : `about ${count(Math.round(n / unit) * unit)}`
}

/** @param {number} n @param {string} one @param {string} [many] */
export const plural = (n, one, many = one + 's') => `${count(n)} ${count(n) === '1' ? one : many}`

/** A figure and its unit, which stay in one line. @param {string | number} figure @param {string} unit */
const measure = (figure, unit) => `${figure}\u00a0${unit}`

/** Milliseconds as a person would say them. @param {number} ms */
export function span(ms) {
  if (ms < 10) return measure(ms.toFixed(1), 'ms')
  if (ms < 1000) return measure(Math.round(ms), 'ms')
  if (ms < 10e3) return measure((ms / 1000).toFixed(1), 's')
  if (ms < 120e3) return measure(Math.round(ms / 1000), 's')
  if (ms < 7200e3) return measure(Math.round(ms / 60e3), 'min')
  if (ms < 48 * 3600e3) return measure(Math.round(ms / 3600e3), 'h')
  return measure(Math.round(ms / 86400e3), 'days')
}

/** @param {number} n */
export function bytes(n) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  let i = 0
  while (n >= 1024 && i < units.length - 1) {
    n /= 1024
    i++
  }
  return measure(n >= 100 || i === 0 ? Math.round(n) : n.toFixed(1), units[i])
}

/** @param {string[]} names */
export const list = (names, and = 'and') =>
  names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} ${and} ${names.at(-1)}`

/** Milliseconds since 1970 as a time of day, with the date where it is not today's. Empty beyond the range of `Date`. @param {number} ms */
export function clock(ms, parts = false) {
  const date = new Date(ms)
  if (Number.isNaN(date.getTime())) return ''
  const day = date.toDateString() === new Date().toDateString() ? '' : `${date.toLocaleDateString()} `
  const rest = parts ? `.${String(date.getMilliseconds()).padStart(3, '0')}` : ''
  return `${day}${date.toLocaleTimeString([], { hourCycle: 'h23' })}${rest}`
}

/** The same as an element; pointing at it shows the time as it stands in logs. @param {number} ms */
export function moment(ms, parts = false) {
  const utc = new Date(ms).toISOString()
  return h('time', { datetime: utc, title: utc }, clock(ms, parts))
}

/** A command to copy. Where copying is not allowed, as over plain HTTP, it is selected. @param {string} text @param {(text: string) => Child} [wrapped] */
export function command(text, wrapped = prose) {
  const code = h('code', null, wrapped(text))
  const button = h('button', { type: 'button', 'aria-label': `Copy: ${text}` }, 'Copy')
  const said = h('span', { class: 'heard', role: 'status' })
  button.addEventListener('click', async () => {
    let done
    try {
      await navigator.clipboard.writeText(text)
      done = 'Copied'
    } catch {
      getSelection()?.selectAllChildren(code)
      done = 'Selected'
    }
    button.textContent = said.textContent = done
    setTimeout(() => {
      button.textContent = 'Copy'
      said.textContent = ''
    }, 2000)
  })
  return h('span', { class: 'command' }, code, button, said)
}

export const calm = () => matchMedia('(prefers-reduced-motion: reduce)').matches
