// BullMQ for ../outage.py: pushes jobs, each of which prints the time when it runs.
const { Queue, Worker } = require("bullmq");

/** @type {(url: string) => {host: string, port: number}} */
const addressOf = (url) => ({ host: new URL(url).hostname, port: Number(new URL(url).port) });
const { MODE, NODES = "", URL: url = "" } = process.env;
const sentinels = NODES.split(",").map((node) => addressOf(`redis://${node}`));
const place =
  MODE === "Sentinel"
    ? { sentinels, name: "mymaster", sentinelCommandTimeout: 500, db: 4 }
    : { ...addressOf(url), db: 3 };
const connection = { ...place, socketTimeout: 3000, connectTimeout: 500, retryStrategy: () => 200 };

/** @type {() => Promise<void>} */
const run = async () => console.log(Date.now());
new Worker("ticks", run, { connection, drainDelay: 1, runRetryDelay: 500 }).on("error", console.error);
const queue = new Queue("ticks", { connection }).on("error", console.error);
setInterval(() => queue.add("tick", null, { removeOnComplete: true }).catch(console.error), 200);
