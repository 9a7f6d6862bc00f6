// BullMQ for ../outage.py: pushes jobs, each of which prints the time when it runs.
const { Queue, Worker } = require("bullmq");

/** @type {(url: string) => {host: string, port: number}} */
const addressOf = (url) => ({ host: new URL(url).hostname, port: Number(new URL(url).port) });
const { MASTER, MODE, NODES = "", URL: url = "" } = process.env;
const sentinels = NODES.split(",").map((node) => addressOf(`redis://${node}`));
const place =
  MODE === "Sentinel"
    ? { sentinels, name: MASTER, sentinelCommandTimeout: 500, db: 4 }
    : { ...addressOf(url), db: 3 };
const connection = { ...place, socketTimeout: 1000, connectTimeout: 500, retryStrategy: () => 100 };

class QuickWorker extends Worker {
  /** @type {(until: number) => number} */
  getBlockTimeout(until) {
    return Math.min(super.getBlockTimeout(until), 0.5);
  }
}

/** @type {() => Promise<void>} */
const run = async () => console.log(Date.now());
const worker = new QuickWorker("ticks", run, { connection, runRetryDelay: 100 }).on("error", console.error);
// Otherwise its idle connection would begin to time out only after the blocking one has.
setInterval(async () => (await worker.getBackend().client).ping().catch(console.error), 200);
const queue = new Queue("ticks", { connection }).on("error", console.error);
// A delayed job makes a worker block for longer than its drainDelay.
queue.add("later", null, { delay: 3_600_000 }).catch(console.error);
setInterval(() => queue.add("tick", null, { removeOnComplete: true }).catch(console.error), 200);
