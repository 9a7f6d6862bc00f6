// node-redis and ioredis: see ../failover.py and ../outage.py.
import { Cluster, Redis } from "ioredis";
import { createCluster } from "redis";

const urls = process.env.NODES.split(",").map((node) => `redis://${node}`);
const nodes = urls.map((url) => ({ host: new URL(url).hostname, port: Number(new URL(url).port) }));
const isIoredis = process.argv[2] === "ioredis";
const timeouts = { commandTimeout: 3000, socketTimeout: 3000, connectTimeout: 500 };
const client = !isIoredis
  ? createCluster({ rootNodes: urls.map((url) => ({ url })), useReplicas: process.env.READ === "replicas" })
  : process.env.MODE === "Sentinel"
    ? new Redis({ sentinels: nodes, name: process.env.MASTER, sentinelCommandTimeout: 500, ...timeouts })
    : new Cluster(nodes, { redisOptions: timeouts, slotsRefreshTimeout: 500, slotsRefreshInterval: 1000 });
// Without a listener an error ends the process.
client.on("error", () => {});
if (!isIoredis) await client.connect();

/** node-redis has no timeout for a command that it has sent. @type {(reply: Promise<unknown>) => Promise<unknown>} */
function within(reply) {
  if (isIoredis) return reply;
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("timeout")), 3000);
    reply.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

let ended = false;
process.stdin.resume().on("end", () => (ended = true));
async function load() {
  while (!ended) {
    const key = `load:${Math.floor(Math.random() * 10_000)}`;
    let said = "";
    try {
      await within(client.set(key, "v"));
      await within(client.get(key));
    } catch (error) {
      said = `${error.name}: ${error.message}`;
    }
    console.log(Date.now(), said);
    await new Promise((done) => setTimeout(done, Number(process.env.PAUSE_MS ?? 2)));
  }
}
// node-redis reloads the slot map only when a command reaches another node, so it needs several at a time.
await Promise.all(Array.from({ length: isIoredis ? 1 : 8 }, load));
process.exit(0);
