// BullMQ with its default settings, through ioredis' Sentinel connection. See program.py.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const RECORD_BYTES = 8;
const SCHEDULED_EVERY = 10;
const DUE_EVERY_MS = 10_000;
const RETRY_MS = 100;
const CONCURRENCY = 8;

const given = JSON.parse(process.argv[2]);
const connection = {
  name: "mymaster",
  sentinels: given.sentinels.map((port) => ({ host: "127.0.0.1", port })),
};

function record(what, job) {
  fs.appendFileSync(what, `${String(job).padStart(RECORD_BYTES - 1)}\n`);
}

async function addJobs() {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for (let job = given.first; job < given.end; job++) {
    while (job - given.first - fs.statSync("done").size / RECORD_BYTES > given.backlog) {
      await sleep(RETRY_MS);
    }
    const isScheduled = given.schedules && job % SCHEDULED_EVERY === 0;
    for (;;) {
      try {
        const delay = isScheduled ? DUE_EVERY_MS - (Date.now() % DUE_EVERY_MS) : 0;
        await queue.add("run", { job }, { delay });
        break;
      } catch (error) {
        console.error(error);
        await sleep(RETRY_MS);
      }
    }
    record("accepted", job);
  }
  await queue.close();
}

function work() {
  const stalls = given.role === "stall";
  const run = async ({ data }) => {
    record(stalls ? "taken" : "done", data.job);
    if (stalls) await new Promise(() => {});
  };
  const concurrency = stalls ? given.end : CONCURRENCY;
  new Worker("jobs", run, { connection, concurrency }).on("error", console.error);
}

if (given.role === "add") addJobs();
else work();
