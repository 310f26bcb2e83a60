// Job queues. The producer is at the first port, and there is a worker at each.
const assert = require("node:assert/strict");
const { HOST, sleep, until } = require("./kit.cjs");

const CONCURRENCY = 3, JOB_MS = 20, DELAY_MS = 200, EVERY_MS = 500;

// A job is { name, failures }. It fails so often, and then returns its name.
async function perform(ledger, { name, failures = 0 }) {
  const run = ledger.note(name);
  await sleep(JOB_MS);
  if (run <= failures) throw new Error("planned");
  return name;
}

// Adds the kinds of jobs in turn. Each kind returns when the server has confirmed its job.
function inTurn(ledger, kinds) {
  const entries = Object.entries(kinds);
  return async (n) => {
    const [kind, add] = entries[n % entries.length];
    const data = { name: `${kind}-${n}`, failures: kind === "retried" ? 1 : 0 };
    await add(data);
    ledger.expect(data.name, 1 + data.failures);
  };
}

const allZero = (counts) => Object.values(counts).every((count) => count === 0);

async function bullmq({ name, ports, ledger, failed, stallMs }) {
  const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
  const [here, there] = ports.map((port) => ({ connection: { host: HOST, port } }));
  const queue = new Queue(name, here), flows = new FlowProducer(here);
  const events = new QueueEvents(name, { ...there, lastEventId: "0-0" });

  async function process(job) {
    if (job.name === "tick") {
      ledger.expect(job.id);
      ledger.note("ticks");
      return perform(ledger, { name: job.id });
    }
    if (job.name === "parent") {
      const results = Object.values(await job.getChildrenValues()).sort();
      if (results.join() !== job.data.children.join()) failed(new Error(`early parent: ${results}`));
    }
    return perform(ledger, job.data);
  }

  const settings = { concurrency: CONCURRENCY, lockDuration: stallMs, stalledInterval: stallMs };
  const workers = [here, there].map((at) => new Worker(name, process, { ...at, ...settings }));
  const all = [queue, flows, events, ...workers];
  await Promise.all(all.map((each) => each.on("error", failed).waitUntilReady()));
  await queue.upsertJobScheduler("ticks", { every: EVERY_MS }, { name: "tick" });

  const completed = new Set();
  events.on("completed", ({ jobId }) => completed.add(jobId));
  const add = (options) => (data) => queue.add("job", data, options);
  return {
    step: inTurn(ledger, {
      plain: add({}),
      retried: add({ attempts: 2, backoff: { type: "fixed", delay: DELAY_MS } }),
      delayed: add({ delay: DELAY_MS }),
      urgent: add({ priority: 3 }),
      named: (data) => queue.add("job", data, { jobId: data.name }),
      async awaited(data) {
        const job = await queue.add("job", data);
        assert.equal(await job.waitUntilFinished(events), data.name);
      },
      async flow(data) {
        const names = [`${data.name}-a`, `${data.name}-b`];
        const children = names.map((child) => ({ name: "job", queueName: name, data: { name: child } }));
        await flows.add({ name: "parent", queueName: name, data: { ...data, children: names }, children });
        for (const child of names) ledger.expect(child);
      },
    }),
    async settle() {
      const ticks = ledger.count("ticks");
      await until("the scheduler to go on", () => ledger.count("ticks") > ticks);
      await queue.removeJobScheduler("ticks");
      const open = ["waiting", "active", "delayed", "prioritized", "waiting-children"];
      await until("an empty queue", async () => allZero(await queue.getJobCounts(...open)));
      assert.deepEqual((await queue.getFailed()).map((job) => job.failedReason), []);
      const ids = await queue.getRanges(["completed"], 0, -1);
      await until("an event for each job", () => ids.every((id) => completed.has(id)));
    },
  };
}

async function bull({ name, ports, ledger, failed, stallMs }) {
  const Bull = require("bull");
  const settings = { lockDuration: stallMs, stalledInterval: stallMs };
  const queues = ports.map((port) => new Bull(name, { redis: { host: HOST, port }, settings }));
  for (const each of queues) {
    each.on("error", failed);
    each.process(CONCURRENCY, (job) => perform(ledger, job.data));
  }
  const [queue] = await Promise.all(queues.map((each) => each.isReady()));
  const add = (options) => (data) => queue.add(data, options);
  return {
    step: inTurn(ledger, {
      plain: add({}),
      retried: add({ attempts: 2, backoff: DELAY_MS }),
      delayed: add({ delay: DELAY_MS }),
      urgent: add({ priority: 3 }),
      named: (data) => queue.add(data, { jobId: data.name }),
      awaited: async (data) => assert.equal(await (await queue.add(data)).finished(), data.name),
    }),
    async settle() {
      await until("an empty queue", async () => {
        const { waiting, active, delayed } = await queue.getJobCounts();
        return allZero({ waiting, active, delayed });
      });
      assert.deepEqual((await queue.getFailed()).map((job) => job.failedReason), []);
    },
  };
}

async function beeQueue({ name, ports, ledger, failed, stallMs, reconnects }) {
  const Bee = require("bee-queue");
  const settings = { activateDelayedJobs: true, delayedDebounce: 50, stallInterval: stallMs };
  // A client that reconnects may miss that a delayed job is due, until this has passed.
  if (reconnects) settings.nearTermWindow = stallMs;
  const queues = ports.map((port) => new Bee(name, { redis: { host: HOST, port }, ...settings }));
  for (const each of queues) {
    await each.on("error", failed).ready();
    each.process(CONCURRENCY, (job) => perform(ledger, job.data));
    each.checkStalledJobs(stallMs, (error) => error && failed(error));
  }
  const [queue] = queues;
  // The events come by publish/subscribe, so a client that reconnects may miss some.
  const succeeded = new Set();
  queue.on("job succeeded", (id) => succeeded.add(id));
  return {
    step: inTurn(ledger, {
      plain: (data) => queue.createJob(data).save(),
      retried: (data) => queue.createJob(data).retries(1).save(),
      named: (data) => queue.createJob(data).setId(data.name).save(),
      delayed: (data) => queue.createJob(data).delayUntil(Date.now() + DELAY_MS).save(),
    }),
    async settle() {
      let health;
      await until("an empty queue", async () => {
        const { waiting, active, delayed } = (health = await queue.checkHealth());
        return allZero({ waiting, active, delayed });
      });
      assert.equal(health.failed, 0);
      if (!reconnects) await until("an event for each job", () => succeeded.size === health.succeeded);
    },
  };
}

module.exports = { bullmq, bull, "bee-queue": beeQueue };
