// node-redis and ioredis, for a lab. docs/reference/clients.md explains the settings.
import { Cluster, Redis } from "ioredis";
import { createClient } from "redis";

const standalone = createClient({
  url: "redis://127.0.0.1:6101",
  disableOfflineQueue: true,          // fail at once while disconnected
});
standalone.on("error", (error) => console.error(error.message));   // without a listener an error ends the process
await standalone.connect();

const timeouts = { commandTimeout: 3000, socketTimeout: 3000, connectTimeout: 500 };
const master = new Redis({
  sentinels: [6101, 6102, 6103].map((port) => ({ host: "127.0.0.1", port })),
  name: "mymaster",
  password: process.env.REDIS_PASSWORD,
  sentinelPassword: process.env.REDIS_PASSWORD,
  db: 3,
  sentinelCommandTimeout: 500,
  ...timeouts,
});
await master.multi().set("a", 1).incr("b").exec();

const cluster = new Cluster([7101, 7102, 7103].map((port) => ({ host: "127.0.0.1", port })), {
  redisOptions: timeouts,
  slotsRefreshTimeout: 500,
  slotsRefreshInterval: 1000,
});

// node-redis has no timeout for a command that it has sent.
function within(reply) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("timeout")), 3000);
    reply.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

async function store(client, key, value) {
  try {
    await within(client.set(key, value));
    return "stored";
  } catch (error) {
    return ["QUORUM", "BUSY", "LOADING"].includes(error.message.split(" ")[0]) ? "not stored" : "unknown";
  }
}

for (const client of [standalone, master, cluster]) {
  if ((await store(client, "order", "paid")) !== "stored") process.exitCode = 1;
}
standalone.destroy();
master.disconnect();
cluster.disconnect();
