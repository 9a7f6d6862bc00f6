// BullMQ for ../jobs.py, which describes the arguments and the output.
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const PRODUCERS = 10;
const CONCURRENCY = 50;
const UNFINISHED_MAX = 500;

const [port, warmJobs] = process.argv.slice(2).map(Number);
// Kvrocks calls itself Redis 4, which BullMQ would refuse.
const options = { connection: { host: "127.0.0.1", port }, skipVersionCheck: true };
const payload = { text: "j".repeat(100) };
let finished = 0;
let room = UNFINISHED_MAX;
/** @type {Array<(value?: unknown) => void>} */
const blockedProducers = [];

/** @type {(error: Error) => never} */
function fail(error) {
  console.error(error.message);
  process.exit(1);
}

/** @type {(queue: Queue) => Promise<never>} */
async function produce(queue) {
  for (;;) {
    while (room === 0) await new Promise((resume) => blockedProducers.push(resume));
    room -= 1;
    await queue.add("job", payload, { removeOnComplete: 1000 });
  }
}

new Worker("compare", async () => {}, { ...options, concurrency: CONCURRENCY })
  .on("error", fail)
  .on("completed", () => {
    finished += 1;
    room += 1;
    blockedProducers.shift()?.();
    if (finished === warmJobs) console.log("warm");
  });
const queue = new Queue("compare", options).on("error", fail);
for (let count = 0; count < PRODUCERS; count++) produce(queue).catch(fail);
createInterface({ input: process.stdin })
  .on("line", () => console.log(finished))
  .on("close", () => process.exit(0));
