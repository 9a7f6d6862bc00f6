// My database. So far it keeps its data in memory, and talks to no other node.

/** @import { Context, Json, Request } from './mds.js' */

export default class Database {
  /**
   * The node starts, or restarts after a crash.
   * @param {Context} ctx @param {Json[]} log its synced records, oldest first
   */
  constructor(ctx, log) {
    this.values = new Map()
  }

  /** @param {Context} ctx @param {number} id @param {Request} request */
  onRequest(ctx, id, request) {
    if (request.type === 'get') {
      ctx.reply(id, { type: 'value', value: this.values.get(request.key) })
    } else if (request.type === 'put') {
      this.values.set(request.key, request.value)
      ctx.reply(id, { type: 'written' })
    } else {
      ctx.reply(id, { type: 'failed' })
    }
  }

  /** @param {Context} ctx @param {number} from @param {Json} message */
  onMessage(ctx, from, message) {}

  /** @param {Context} ctx @param {Json} timer */
  onTimer(ctx, timer) {}
}
