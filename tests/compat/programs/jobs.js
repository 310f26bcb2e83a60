// A producer and runner that sends the single commands of Flowli's drivers, in their order.
// Arguments: client package, port, prefix. Each line of input calls one of `calls`, as a JSON
// array of name and arguments, and gets a line with the result.
const crypto = require("node:crypto");
const readline = require("node:readline");

const [library, port, prefix] = process.argv.slice(2);
const at = (...parts) => ["flowli", prefix, ...parts].join(":");
const [PENDING, ACTIVE, DUE] = [at("queue:pending"), at("queue:active"), at("schedule:due")];
const LEASE_MS = 120000;
let db;

async function connect() {
  const address = { host: "127.0.0.1", port: Number(port) };
  if (library.startsWith("ioredis")) {
    const client = new (require(library))(address);
    return {
      client,
      lease: (key, token, fresh) => client.set(key, token, "PX", LEASE_MS, ...(fresh ? ["NX"] : [])),
      add: (key, score, member) => client.zadd(key, score, member),
      remove: (key, member) => client.zrem(key, member),
      until: (key, now, count) => client.zrangebyscore(key, -Infinity, now, "LIMIT", 0, count),
    };
  }
  const client = await require(library).createClient({ socket: address }).connect();
  return {
    client,
    lease: (key, token, fresh) => client.set(key, token, { PX: LEASE_MS, NX: fresh }),
    add: (key, score, value) => client.zAdd(key, { score, value }),
    remove: (key, member) => client.zRem(key, member),
    until: (key, now, count) => client.zRangeByScore(key, -Infinity, now, { LIMIT: { offset: 0, count } }),
  };
}

const load = async (...parts) => JSON.parse(await db.client.get(at(...parts)));
const save = (job) => db.client.set(at("job", job.id), JSON.stringify(job));

function ordered(_, value) {
  if (value?.constructor !== Object) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}

async function leave(job, state, now) {
  await save({ ...job, state, updatedAt: now, ...(state === "queued" && { scheduledFor: now }) });
  await db.remove(ACTIVE, job.id);
  await db.add(state === "queued" ? PENDING : at("queue", state), now, job.id);
}

const calls = {
  stringify: (values) => values.map((each) => [JSON.stringify(each), JSON.stringify(each, ordered)]),

  async enqueue({ name, input, meta, maxAttempts }, now = Date.now()) {
    const id = crypto.randomUUID();
    const times = { createdAt: now, updatedAt: now, scheduledFor: now };
    await save({ id, name, input, meta, maxAttempts, state: "queued", attemptsMade: 0, ...times });
    await db.add(PENDING, now, id);
    return id;
  },

  async schedule(identity, nextRunAt) {
    const digest = crypto.createHash("sha256").update(JSON.stringify(identity, ordered)).digest();
    const key = "schedule_" + digest.toString("hex", 0, 8);
    const rest = { maxAttempts: 1, createdAt: Date.now(), updatedAt: Date.now(), nextRunAt };
    await db.client.set(at("schedule", key), JSON.stringify({ key, ...identity, ...rest }));
    await db.add(DUE, nextRunAt, key);
    return key;
  },

  async recover(now = Date.now()) {
    for (const id of await db.until(ACTIVE, now, 100)) {
      if (await db.client.get(at("lease", id))) continue;
      const job = await load("job", id);
      await (job ? leave(job, "queued", now) : db.remove(ACTIVE, id));
    }
  },

  async materialize(now, nextRunAt) {
    for (const key of await db.until(DUE, now, 100)) {
      const lease = at("lease:schedule", key);
      if (!(await db.lease(lease, crypto.randomUUID(), true))) continue;
      const plan = await load("schedule", key);
      if (!plan) await db.remove(DUE, key);
      else if (plan.nextRunAt <= now) {
        await calls.enqueue(plan, now);
        await db.client.set(at("schedule", key), JSON.stringify({ ...plan, nextRunAt }));
        await db.remove(DUE, key);
        await db.add(DUE, nextRunAt, key);
      }
      await db.client.del(lease);
    }
  },

  async take(now = Date.now()) {
    const token = crypto.randomUUID();
    for (const id of await db.until(PENDING, now, 25)) {
      if (!(await db.lease(at("lease", id), token, true))) continue;
      const job = (await db.remove(PENDING, id)) && (await load("job", id));
      if (job) {
        job.attemptsMade++;
        await save(Object.assign(job, { state: "active", updatedAt: now }));
        await db.add(ACTIVE, now, id);
        return { job, token };
      }
      await db.client.del(at("lease", id));
    }
  },

  async heartbeat({ job, token }) {
    const key = at("lease", job.id);
    return (await db.client.get(key)) === token && (await db.lease(key, token, false));
  },

  async finish({ job }, lastError) {
    const afterError = job.attemptsMade < job.maxAttempts ? "queued" : "failed";
    await leave(lastError ? { ...job, lastError } : job, lastError ? afterError : "completed", Date.now());
    await db.client.del(at("lease", job.id));
  },
};

(async () => {
  db = await connect();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, ...rest] = JSON.parse(line);
    console.log(JSON.stringify((await calls[name](...rest)) ?? null));
  }
  await db.client.quit();
})();
