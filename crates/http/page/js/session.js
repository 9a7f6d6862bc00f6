// Who asks. A cluster with users wants a name and a password with each request. They are kept as long as this tab is
// open, and go nowhere but into the header `Authorization` of requests to the node that served this page.

const KEPT = 'login'

/**
 * What this browser keeps for the page. Where people forbid that, it is forgotten, and the page works all the same.
 * @param {'localStorage' | 'sessionStorage'} area @param {string} key @param {string | null} [value] null: forget it
 */
export function kept(area, key, value) {
  try {
    if (value === undefined) return window[area].getItem(key)
    if (value === null) window[area].removeItem(key)
    else window[area].setItem(key, value)
  } catch {
    // It is not allowed.
  }
  return null
}

/** An answer that is no success, in the node's words. */
export class Refusal extends Error {
  /** @param {number} status @param {any} body */
  constructor(status, body) {
    super(body?.error ?? `the node answered ${status}`)
    this.status = status
    this.body = body
  }
}

/** @param {string} name @param {string} password */
function basic(name, password) {
  const bytes = new TextEncoder().encode(`${name}:${password}`)
  return `Basic ${btoa(String.fromCharCode(...bytes))}`
}

class Session extends EventTarget {
  constructor() {
    super()
    /** @type {{name: string, authorization: string} | null} */
    this.login = JSON.parse(kept('sessionStorage', KEPT) ?? 'null')
    /** Whether the node wants another login than it was shown. */
    this.refused = false
    this.isChoice = false
    /** How many databases the cluster has, as far as the node has said. */
    this.databases = 16
  }

  get name() {
    return this.login?.name
  }

  /**
   * Asks the node that served this page. Browsers would open a window of their own for a login that is missing, and
   * remember what is typed there for ever; `credentials: 'omit'` keeps them from it.
   * @param {string} path @param {RequestInit} [request] @returns {Promise<Response>}
   */
  async fetch(path, request = {}) {
    const login = this.login
    const headers = new Headers(request.headers)
    if (login) headers.set('authorization', login.authorization)
    const answer = await fetch(path, { cache: 'no-store', ...request, headers, credentials: 'omit' })
    if (answer.status === 401 && this.login === login) this.refuse()
    this.databases = Math.max(this.databases, Number(answer.headers.get('x-mds-databases')))
    return answer
  }

  /** The same, and anything but a success is thrown. @param {string} path @param {RequestInit} [request] */
  async ask(path, request) {
    const answer = await this.fetch(path, request)
    if (answer.ok) return answer
    const text = await answer.text()
    let body
    try {
      body = JSON.parse(text)
    } catch {
      body = { error: text.slice(0, 300) || undefined }
    }
    throw new Refusal(answer.status, body)
  }

  /** @param {string} path @returns {Promise<any>} */
  async json(path) {
    return (await this.ask(path)).json()
  }

  /** Wants a login before anything else. @param {boolean} [isChoice] whether it would go without one */
  refuse(isChoice = false) {
    if (this.refused) return
    this.refused = true
    this.isChoice = isChoice
    this.dispatchEvent(new Event('change'))
  }

  /** Tries a login, and keeps it if the node takes it. @param {string} name @param {string} password */
  async enter(name, password) {
    const authorization = basic(name, password)
    const answer = await fetch('/v1/status', {
      headers: { authorization },
      credentials: 'omit',
      cache: 'no-store',
    })
    if (answer.status === 401) throw new Refusal(401, { error: 'Wrong user name or password.' })
    this.login = { name, authorization }
    kept('sessionStorage', KEPT, JSON.stringify(this.login))
    this.refused = false
    this.dispatchEvent(new Event('change'))
  }

  forget() {
    this.login = null
    kept('sessionStorage', KEPT, null)
    this.refused = false
    this.dispatchEvent(new Event('change'))
  }
}

export const session = new Session()

/** Whether the user may change none of the keys that an answer shows. @param {Response} answer @returns {boolean} */
export const isReadOnly = (answer) => answer.headers.has('x-mds-read-only')

/** A command for a terminal, so that it asks this node, also where `mydatastore` would ask another. @param {string} command */
export const forHere = (command) =>
  /^(localhost|127\.0\.0\.1):8101$/.test(location.host) ? command : `${command} --node ${location.host}`
