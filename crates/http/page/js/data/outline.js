// The structure of a JSON text, as positions in it. Pure.
//
// JSON.parse would round large integers, and reorder members whose names are numbers. This takes one pass without
// recursion, and makes objects only for the values that are asked for.

/** @typedef {{start: number, end: number}} Span */
/** @typedef {Span & {name?: Span}} Child an element, or a member with its quoted name */

export class Outline {
  /** @param {string} text valid JSON without white space between its tokens, as nodes store it */
  constructor(text) {
    this.text = text
    this.root = { start: 0, end: text.length }
    /** At an opening quote or bracket, the end of the value. At a closing bracket, the number of children. */
    this.marks = new Uint32Array(text.length)
    const starts = []
    const commas = [0]
    for (let at = 0; at < text.length; at++) {
      const c = text[at]
      if (c === '"') {
        const start = at++
        while (at < text.length && text[at] !== '"') at += text[at] === '\\' ? 2 : 1
        this.marks[start] = at + 1
      } else if (c === ',') commas[starts.length]++
      else if (c === '{' || c === '[') {
        starts.push(at)
        commas[starts.length] = 0
      } else if (c === '}' || c === ']') {
        const children = commas[starts.length] + 1
        const start = starts.pop() ?? 0
        this.marks[start] = at + 1
        this.marks[at] = at === start + 1 ? 0 : children
      }
    }
  }

  /** The number of members or elements. Other values have none. @param {Span} value */
  length({ start, end }) {
    return '{['.includes(this.text[start]) ? this.marks[end - 1] : 0
  }

  /** @param {Span} parent an object or an array @returns {Generator<Child>} */
  *children(parent) {
    const last = parent.end - 1
    let at = parent.start + 1
    const take = () => {
      const start = at
      at = this.marks[start] || start
      while (at < last && !',:'.includes(this.text[at])) at++
      return { start, end: at++ }
    }
    while (at < last) yield this.text[parent.start] === '{' ? { name: take(), ...take() } : take()
  }
}
