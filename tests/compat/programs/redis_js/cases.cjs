// What BullMQ and Bull promise beyond running jobs. Arguments: two ports, and the names of cases.
// The cases run at once; it prints by name "ok" or what went wrong.
const assert = require("node:assert/strict");
const Bull = require("bull");
const { FlowProducer, Queue, QueueEvents, Relay, Worker } = require("bullmq");
const { HOST, Ledger, range, until } = require("./kit.cjs");

const ports = process.argv.slice(2, 4).map(Number);
const [here, there] = ports.map((port) => ({ connection: { host: HOST, port } }));
const HOUR_MS = 3_600_000, BULK = 1000;

// The queues and workers of one case. An error that one of them emits fails it.
function toolsFor(name, failed) {
  const opened = [];
  const watched = (each) => (opened.push(each), each.on("error", failed));
  return {
    name,
    watched,
    queue: watched(new Queue(name, here)),
    worker: (process, options) => watched(new Worker(name, process, { ...there, ...options })),
    bull: (side) => watched(new Bull(`${name}-bull`, { redis: { host: HOST, port: ports[side] } })),
    close: () => Promise.all(opened.map((each) => each.close())),
  };
}

async function fill(queue, count, opts = {}) {
  for (let first = 0; first < count; first += BULK) {
    const numbers = range(Math.min(BULK, count - first)).map((n) => first + n);
    await queue.addBulk(numbers.map((n) => ({ data: { n }, opts, ...(queue instanceof Queue && { name: "job" }) })));
  }
}

// `start` gets the function of a worker. All jobs of `fill` must then run once.
async function runEachOnce(queue, count, start) {
  const ledger = new Ledger();
  for (const n of range(count)) ledger.expect(n);
  start(async (job) => void ledger.note(job.data.n));
  for (let done = 0; done < count; ) {
    const before = done;
    await until("more jobs to complete", async () => (done = await queue.getCompletedCount()) > before);
  }
  assert.deepEqual([ledger.tooRare, ledger.tooOften], [[], []]);
}

async function keysOf(name) {
  const client = new (require("ioredis"))(here.connection);
  return client.keys(`bull:${name}:*`).finally(() => client.disconnect());
}

const CASES = {
  async order({ queue, worker }) {
    const options = { low: { priority: 9 }, high: { priority: 1 }, first: {}, second: {}, last: { lifo: true } };
    for (const [name, opts] of Object.entries(options)) await queue.add(name, {}, opts);
    await (await queue.add("raised", {}, { priority: 20 })).changePriority({ priority: 5 });
    const ran = [];
    worker(async (job) => void ran.push(job.name));
    await until("all jobs", () => ran.length === 6);
    assert.deepEqual(ran, ["last", "first", "second", "high", "raised", "low"]);
  },

  async failures({ name, queue, worker, watched }) {
    const events = watched(new QueueEvents(name, { ...here, lastEventId: "0-0" })), progress = [];
    events.on("progress", ({ data }) => progress.push(data));
    let works = false;
    worker(async (job) => {
      await job.log(`attempt ${job.attemptsMade}`);
      await job.updateProgress({ attempt: job.attemptsMade });
      if (!works) throw new Error("planned");
      return { text: job.data.text };
    });
    const job = await queue.add("job", { text: "grüße ✓" }, { attempts: 2 });
    await assert.rejects(job.waitUntilFinished(events), /planned/);
    assert.deepEqual((await queue.getJobLogs(job.id)).logs, ["attempt 0", "attempt 1"]);
    await until("the events of progress", () => progress.length === 2);
    assert.deepEqual(progress, [{ attempt: 0 }, { attempt: 1 }]);
    works = true;
    await queue.retryJobs();
    await until("the retried job", () => job.isCompleted());
    assert.deepEqual((await queue.getJob(job.id)).returnvalue, { text: "grüße ✓" });
  },

  async management({ name, queue, worker }) {
    await queue.pause();
    const late = await queue.add("late", {}, { delay: HOUR_MS });
    const unwanted = await queue.add("unwanted", {});
    const single = () => queue.add("single", {}, { deduplication: { id: "one" } });
    assert.equal((await single()).id, (await single()).id);
    await queue.upsertJobScheduler("yearly", { pattern: "0 0 29 2 *" });
    assert.deepEqual((await queue.getJobSchedulers()).map((each) => each.key), ["yearly"]);
    assert.equal(await queue.removeJobScheduler("yearly"), true);
    await late.changeDelay(2 * HOUR_MS);
    assert.equal(await late.getState(), "delayed");
    await late.promote();
    await unwanted.remove();
    await queue.setGlobalConcurrency(1);
    const ran = [];
    const working = worker(async (job) => void ran.push(job.name), { removeOnComplete: { count: 1 } });
    await queue.resume();
    await until("both jobs", () => late.isCompleted());
    assert.deepEqual(ran, ["single", "late"]);
    await working.close();
    assert.deepEqual(await queue.clean(0, 0), [late.id]);
    await fill(queue, 5);
    await queue.drain();
    assert.equal(await queue.count(), 0);
    await queue.obliterate();
    assert.deepEqual(await keysOf(name), []);
  },

  async "failed-child"({ name, queue, worker, watched }) {
    const child = { name: "child", queueName: name, opts: { failParentOnFailure: true } };
    const { job } = await watched(new FlowProducer(here)).add({ name: "parent", queueName: name, children: [child] });
    worker(async () => Promise.reject(new Error("planned")));
    await until("the parent to fail", () => job.isFailed());
    assert.match((await queue.getJob(job.id)).failedReason, /^child .* failed$/);
  },

  async stalled({ queue, worker }) {
    const job = await queue.add("job", {});
    const crashing = worker(null, { lockDuration: 100, skipStalledCheck: true });
    assert.equal((await crashing.getNextJob("token")).id, job.id);
    worker(async () => "rescued", { stalledInterval: 200 });
    await until("another worker to take the job", () => job.isCompleted());
  },

  async limiter({ queue, worker }) {
    await fill(queue, 3);
    let ran = 0;
    worker(async () => void ran++, { limiter: { max: 2, duration: HOUR_MS } });
    await until("two jobs", async () => (await queue.getCompletedCount()) === 2);
    assert((await queue.getRateLimitTtl(2)) > HOUR_MS / 2);
    assert.deepEqual([ran, await queue.getWaitingCount()], [2, 1]);
  },

  async relay({ name, watched }) {
    const [sender, receiver] = [here, there].map((at) => watched(new Relay({ ...at, namespace: name })));
    const heard = [];
    await receiver.subscribe("news.*", ({ data }) => heard.push(data));
    for (const n of range(5)) await sender.publish("news.local", n);
    await until("all messages", () => heard.length === 5);
    assert.deepEqual(heard, range(5));
  },

  async "bull-management"({ name, bull }) {
    const [queue, working] = [bull(0), bull(1)], ran = [];
    await queue.pause();
    await queue.add({ name: "low" }, { priority: 9 });
    await queue.add({ name: "high" }, { priority: 1 });
    await (await queue.add({ name: "unwanted" })).remove();
    const late = await queue.add({ name: "late" }, { delay: HOUR_MS });
    working.process(async (job) => void ran.push(job.data.name));
    await queue.resume();
    await until("two jobs", () => ran.length === 2);
    await late.promote();
    await queue.add({ name: "tick" }, { repeat: { every: 200, limit: 2 } });
    await until("all jobs", async () => (await queue.getCompletedCount()) === 5);
    assert.deepEqual(ran, ["high", "low", "late", "tick", "tick"]);
    await working.close();
    assert.equal((await queue.clean(0)).length, 5);
    await queue.obliterate();
    assert.deepEqual(await keysOf(`${name}-bull`), []);
  },

  async bulk({ queue, worker }) {
    await fill(queue, BULK);
    await runEachOnce(queue, BULK, (process) => worker(process, { concurrency: 50 }));
  },

  // One script moves 1,000 jobs that are due, and no option makes that fewer.
  async "due-at-once"({ queue, worker }) {
    await fill(queue, BULK, { delay: 1, priority: 1 });
    await runEachOnce(queue, BULK, (process) => worker(process, { concurrency: 50 }));
  },

  async "bull-due-at-once"({ bull }) {
    const queue = bull(0);
    await fill(queue, BULK, { delay: 1 });
    await runEachOnce(queue, BULK, (process) => bull(1).process(50, process));
  },

  // One script takes each of them out of the list of active jobs.
  async "stalled-at-once"({ name, queue, worker }) {
    const count = 2 * BULK;
    await fill(queue, count);
    const client = new (require("ioredis"))(here.connection);
    await client.rename(`bull:${name}:wait`, `bull:${name}:active`).finally(() => client.disconnect());
    await worker(null, { stalledInterval: 200 }).startStalledCheckTimer();
    await until("all jobs to wait again", async () => (await queue.getWaitingCount()) === count);
    assert.equal(await queue.getActiveCount(), 0);
  },

  async clean({ queue }) {
    await fill(queue, 10 * BULK);
    let removed = 0;
    for (let ids; (ids = await queue.clean(0, BULK / 2, "wait")).length; ) removed += ids.length;
    assert.deepEqual([removed, await queue.count()], [10 * BULK, 0]);
  },

  async obliterate({ name, queue }) {
    await fill(queue, 10 * BULK);
    await queue.obliterate();
    assert.deepEqual(await keysOf(name), []);
  },
};

function run(name) {
  return new Promise((resolve, reject) => {
    const tools = toolsFor(name, reject);
    CASES[name](tools).then(tools.close).then(resolve, reject);
  }).then(() => [name, "ok"], (error) => [name, error.stack]);
}

Promise.all(process.argv.slice(4).map(run)).then((results) => {
  console.log(JSON.stringify(Object.fromEntries(results)));
  process.exit();
});
