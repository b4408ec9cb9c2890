// BullMQ's side of bullmq.py: a queue and its worker in one process.
//
//   node tasks.cjs REDIS_SOCKET AT_ONCE
//
// Each line on stdin is a JSON array of payloads. They are added as one batch, and when all tasks
// are complete their results are printed as one such line.
const readline = require("node:readline");
const { Queue, Worker } = require("bullmq");

const connection = { path: process.argv[2] };
const queue = new Queue("echo", { connection });
const worker = new Worker("echo", async (job) => job.data, {
  connection,
  concurrency: Number(process.argv[3]),
});

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function batch(payloads) {
  const results = new Map();
  const complete = new Promise((resolve) => {
    worker.removeAllListeners("completed").on("completed", (job, result) => {
      if (results.set(job.id, result).size === payloads.length) resolve();
    });
  });
  const jobs = await queue.addBulk(payloads.map((data) => ({ name: "echo", data })));
  await complete;
  return jobs.map((job) => results.get(job.id));
}

async function main() {
  queue.on("error", fail);
  worker.on("error", fail).on("failed", (job, error) => fail(error));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(JSON.stringify(await batch(JSON.parse(line))));
  }
  process.exit(0);
}

main().catch(fail);
