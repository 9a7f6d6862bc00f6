// Connects your nodes to the judge, by the protocol of stage-protocol.md. It runs in Node.js and in the browser.

/**
 * @typedef {any} Json A message, a timer or a record: objects, arrays, strings, numbers, booleans and null.
 * @typedef {Record<string, number>} VersionVector A counter for each node.
 * @typedef {{type: 'get' | 'get_local', key: string}
 *   | {type: 'put', key: string, value: string, context: VersionVector}
 *   | {type: 'cas', key: string, expected: string | null, value: string}} Request
 * @typedef {{type: 'value' | 'mismatch', value?: string | null}
 *   | {type: 'siblings', values: string[], context: VersionVector}
 *   | {type: 'written' | 'failed'}} Response
 * @typedef {{
 *   onRequest(ctx: Context, id: number, request: Request): unknown,
 *   onMessage(ctx: Context, from: number, message: Json): unknown,
 *   onTimer(ctx: Context, timer: Json): unknown,
 * }} Node
 */

/** One call with more effects is taken for an endless loop. */
const EFFECTS_MAX = 49_000

/** A node's network, disk and clock. What the node asks for happens in the order of its calls. */
export class Context {
  /** This node. */
  id = 0
  /** All nodes in ascending order, including this one and those that are down. @type {number[]} */
  members = []
  /** This node's wall clock, in milliseconds. */
  now = 0
  #call

  /** @param {{seed: number, effects: string[]}} call the state of the current call */
  constructor(call) {
    this.#call = call
  }

  /** The members without this node. */
  get peers() {
    return this.members.filter((member) => member !== this.id)
  }

  /** Sends a message. Give it a `type`, by which the judge names it. @param {number} to @param {Json} message */
  send(to, message = null) {
    this.#add({ send: { to: number(to, 'the receiver'), message } })
  }

  /** Answers a client. Any node may answer, and the first answer counts. @param {number} id @param {Response} response */
  reply(id, response) {
    this.#add({ reply: { id: number(id, 'the ID of a request'), response } })
  }

  /** Calls `onTimer` once. Only a crash cancels a timer. @param {number} delayMs @param {Json} timer */
  setTimer(delayMs, timer = null) {
    this.#add({ set_timer: { delay: number(delayMs, 'the delay'), timer } })
  }

  /** Appends a record to the log. Until a sync has ended, a crash loses it. @param {Json} record */
  append(record = null) {
    this.#add({ append: record })
  }

  /** Makes the log durable. What the node sends after this call leaves only then. */
  sync() {
    this.#add('sync')
  }

  /** Adds a line to the trace of a failing run, as `console.log` does. @param {...unknown} parts */
  note(...parts) {
    this.#add({ note: parts.map(show).join(' ') })
  }

  /** Stage 9: tells the judge which nodes this one believes to be alive. @param {Iterable<number>} nodes */
  reportAlive(nodes) {
    this.#add({ report_alive: [...nodes].map((node) => number(node, 'a node')) })
  }

  /** Stages 10 and 11: tells the judge that this node has won a term, or has learned who has. @param {number} term @param {number} leader */
  reportLeader(term, leader) {
    this.#add({ report_leader: { term: number(term, 'the term'), leader: number(leader, 'the leader') } })
  }

  /** Stage 11: tells the judge that this node applies an entry, with the ID of its request if it has one. @param {number} index @param {number | null} [id] */
  reportApplied(index, id) {
    this.#add({ report_applied: { index: number(index, 'the index'), id } })
  }

  /** A whole number below `bound`, which follows from the run's seed. @param {number} bound */
  random(bound) {
    this.#call.seed = (this.#call.seed + 0x9e3779b9) >>> 0
    return Math.floor((mix(this.#call.seed) / 2 ** 32) * number(bound, 'the bound'))
  }

  /** A 32-bit hash that is equal on all nodes and in all runs. @param {string} text */
  hash(text) {
    if (typeof text !== 'string') throw new TypeError(`ctx.hash takes a string, not ${show(text)}`)
    let bits = 0x811c9dc5
    for (const letter of text) bits = Math.imul(bits ^ (letter.codePointAt(0) ?? 0), 0x01000193)
    return mix(bits)
  }

  /** Encodes an effect at once, so that later changes of a message do not travel with it. @param {Json} effect */
  #add(effect) {
    const { effects } = this.#call
    if (effects.length >= EFFECTS_MAX)
      throw new RangeError(`one call has ${EFFECTS_MAX} effects, which looks like an endless loop`)
    const text = JSON.stringify(effect)
    if (text.includes('{}') || text.includes('null')) checkEncodable(effect)
    effects.push(text)
  }
}

/** JSON would silently turn a Map or a Set into `{}`, and NaN into `null`. @param {Json} data */
function checkEncodable(data) {
  if (data instanceof Map || data instanceof Set)
    throw new TypeError(`JSON has no ${data.constructor.name}: turn it into an array with Array.from`)
  if (typeof data === 'number' && !Number.isFinite(data)) throw new TypeError(`JSON has no ${data}`)
  if (typeof data === 'object' && !data?.toJSON) for (const key in data) checkEncodable(data[key])
}

/** @param {number} value @param {string} role */
function number(value, role) {
  if (Number.isFinite(value) && value >= 0) return value
  const given = typeof value === 'string' ? `the string "${value}"` : show(value)
  throw new TypeError(`${role} has to be a number from 0 on, not ${given}`)
}

/** The finalizer of MurmurHash3. @param {number} bits */
function mix(bits) {
  bits = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b)
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35)
  return (bits ^ (bits >>> 16)) >>> 0
}

/** @param {unknown} value */
function show(value) {
  if (typeof value !== 'object' || value instanceof Error) return String(value)
  try {
    return JSON.stringify(value, (_, part) => (part instanceof Map || part instanceof Set ? [...part] : part))
  } catch {
    return '(an object that JSON cannot show)'
  }
}

/** All nodes of the cluster. They share one context, which always describes the current call. */
export class Cluster {
  /** @type {{seed: number, effects: string[]}} */
  #call = { seed: 0, effects: [] }
  #ctx = new Context(this.#call)
  /** @type {Node[]} */
  #nodes = []
  /** The class of the nodes. @type {any} */
  #Database
  #isInCall = false

  /** @param {string} url of the module whose default export is the class @param {string} file its name in errors */
  constructor(url, file) {
    this.url = url
    this.file = file
  }

  /**
   * Imports the module. What it prints in a call becomes notes, because standard output belongs to the protocol.
   * @param {(line: string) => void} print takes what it prints outside of a call, as while it loads
   */
  async load(print) {
    for (const method of /** @type {const} */ (['log', 'info', 'debug', 'warn', 'error']))
      console[method] = (...parts) =>
        this.#isInCall ? this.#ctx.note(...parts) : print(parts.map(show).join(' '))
    // A real timer would fire outside of the simulation, where nothing that it does has an effect.
    for (const name of ['setTimeout', 'setInterval', 'setImmediate'])
      Reflect.set(globalThis, name, () => {
        throw new TypeError(
          `${name} does not work in simulated time: use ctx.setTimer(delayMs, timer) and onTimer`,
        )
      })
    this.#Database = (await import(this.url)).default
    if (typeof this.#Database !== 'function')
      throw new TypeError('the code has to export its class: export default class Database { … }')
  }

  /** Handles a line of the judge, and returns the line that answers it. @param {string} line */
  answer(line) {
    const event = JSON.parse(line)
    this.#ctx.id = event.node
    this.#ctx.members = event.members
    this.#ctx.now = event.now
    this.#call.seed = event.seed
    this.#call.effects = []
    this.#isInCall = true
    try {
      if (this.#dispatch(event) instanceof Promise)
        throw new TypeError('a method cannot be async: return, and go on when a message or a timer arrives')
    } catch (error) {
      this.#call.effects.push(JSON.stringify({ error: this.describe(error) }))
    }
    this.#isInCall = false
    return `[${this.#call.effects.join(',')}]`
  }

  /** @param {Json} event */
  #dispatch(event) {
    const node = this.#nodes[event.node]
    if (event.event === 'message') return node.onMessage(this.#ctx, event.from, event.message)
    if (event.event === 'timer') return node.onTimer(this.#ctx, event.timer)
    if (event.event === 'request') return node.onRequest(this.#ctx, event.id, event.request)
    this.#nodes[event.node] = new this.#Database(this.#ctx, event.log)
  }

  /** An exception, with its innermost line in the module. @param {unknown} error */
  describe(error) {
    const stack = (error instanceof Error && error.stack) || ''
    const place = stack.replaceAll(this.url, this.file).split(`${this.file}:`)[1]
    return place ? `${show(error)} (at ${this.file}:${parseInt(place, 10)})` : show(error)
  }
}
