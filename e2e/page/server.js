// Serves the page from its files, with made-up clusters behind it: `node e2e/page/server.js [PORT]`, then open one of the
// addresses that it prints. The name of the host says which cluster. Tests use it for states that no lab comes to.

import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { extname, resolve, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { backups, cluster, day, disk, STATES } from './clusters.js'

const PAGE = resolve(fileURLToPath(new URL('../../crates/http/page', import.meta.url)))
const LEARN = resolve(PAGE, '../../../docs/learn')
/** What nodes send with the page. */
const HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cache-control': 'no-cache',
}
/** @type {Record<string, string>} */
const TYPES = {
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.json': 'application/json',
  '.txt': 'text/plain; charset=utf-8',
  '.csv': 'text/csv',
  '.svg': 'image/svg+xml',
  '.html': 'text/html; charset=utf-8',
}

/** @param {import('node:http').ServerResponse} response @param {string} path @param {string} root */
async function file(response, path, root = PAGE) {
  const name = resolve(root, root === LEARN ? path.replace(/\.txt$/, '') : path)
  try {
    if (!name.startsWith(root + sep)) throw new Error('outside')
    const body = await readFile(name)
    response.writeHead(200, { ...HEADERS, 'content-type': TYPES[extname(path)] }).end(body)
  } catch {
    response.writeHead(404).end()
  }
}

/** The whole document, then each second what has changed. @param {import('node:http').ServerResponse} response @param {string} state */
function watch(response, state) {
  let seconds = 0
  const say = (/** @type {string} */ event, /** @type {any} */ data) =>
    response.write(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`)
  const more = () => {
    const { t, nodes } = cluster(STATES[state], ++seconds)
    say('patch', { t, nodes })
  }
  response.writeHead(200, { 'content-type': 'text/event-stream' })
  say('whole', cluster(STATES[state]))
  for (let i = 0; i < 8; i++) more() // so that curves are there
  const timer = setInterval(more, 1000)
  response.on('close', () => clearInterval(timer))
}

/** Listens on this machine alone. @param {number} port 0: a free one */
export async function serve(port = 0) {
  const server = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '/', 'http://localhost')
    const state = (request.headers.host ?? '').split('.')[0]
    if (pathname === '/') return file(response, 'index.html')
    if (pathname.startsWith('/ui/learn/')) return file(response, pathname.slice(10), LEARN)
    if (pathname.startsWith('/ui/')) return file(response, pathname.slice(4))
    if (pathname === '/v1/watch' && state in STATES) return watch(response, state)
    if (pathname === '/v1/backup/list')
      return response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(backups()))
    if (pathname === '/v1/history')
      return response
        .writeHead(200, { 'content-type': 'application/json' })
        .end(JSON.stringify(day(searchParams.get('node'))))
    if (pathname === '/v1/disk' && state in STATES)
      return response
        .writeHead(200, { 'content-type': 'application/json' })
        .end(JSON.stringify(disk(STATES[state])))
    return response
      .writeHead(404, { 'content-type': 'application/json' })
      .end('{"error":"there is no such path here"}')
  })
  await new Promise((listening) => server.listen(port, '127.0.0.1', () => listening(null)))
  const { port: taken } = /** @type {import('node:net').AddressInfo} */ (server.address())
  return {
    url: (/** @type {string} */ state) => `http://${state}.localhost:${taken}`,
    close: () => {
      server.closeAllConnections()
      server.close()
    },
  }
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const { url } = await serve(Number(process.argv[2] ?? 8080))
  for (const state of Object.keys(STATES)) console.log(url(state))
}
