// BullMQ for jobs.py, which says what the arguments mean.
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const [role, port, path] = process.argv.slice(2);
const { JOBS_HOST: host = "127.0.0.1", JOBS_PASSWORD: password, JOBS_SENTINELS } = process.env;
const sentinels = JOBS_SENTINELS?.split(",").map((name) => ({ host: name, port: 26379 }));
const place = sentinels ? { sentinels, name: "mymaster", sentinelPassword: password } : { host, port: Number(port) };
const connection = port ? { ...place, password, db: 2 } : {};

async function push() {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for await (const number of createInterface({ input: process.stdin })) {
    console.log(await queue.add("note", number).then(() => "pushed", String));
  }
  await queue.close();
}

if (role === "work") {
  new Worker("jobs", async (job) => appendFileSync(path, `${job.data}\n`), { connection }).on("error", console.error);
} else {
  push();
}
