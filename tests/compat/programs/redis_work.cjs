// What redis_work.py does, for connect-redis and keyv.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { isDeepStrictEqual } = require("node:util");
const { createKeyv } = require("@keyv/redis");
const { RedisStore } = require("connect-redis");
const express = require("express");
const session = require("express-session");
const { createClient } = require("redis");

const [port, prefix] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const ROUNDS = 2, PAUSE_MS = 100, PATIENCE_MS = 60_000, TTL_MS = 600_000;
let ending = false;

async function sessions(failed) {
  const client = await createClient({ url }).on("error", failed).connect();
  const store = new RedisStore({ client, prefix: `${prefix}:session:` });
  const app = express();
  app.use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
  app.get("/cart", (request, response) => response.json(request.session.cart ?? []));
  app.post("/cart/:item", (request, response, next) => {
    request.session.cart = [...(request.session.cart ?? []), request.params.item];
    // Left to itself, express-session answers 200 even if the session was not saved.
    request.session.save((error) => (error ? next(error) : response.json(request.session.cart)));
  });
  app.use((error, request, response, next) =>
    response.headersSent ? failed(error) : response.status(500).send(error.message));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");

  async function visit(method, path, cookie = "") {
    const address = `http://127.0.0.1:${server.address().port}${path}`;
    const response = await fetch(address, { method, headers: { cookie } });
    if (!response.ok) throw new Error(await response.text());
    const given = response.headers.get("set-cookie");
    return { cart: await response.json(), cookie: given?.split(";")[0] };
  }

  let written = 0;
  return {
    async write(n) {
      const { cookie } = await visit("POST", `/cart/${n}`);
      const kept = [`${n}`, "tea"];
      assert.deepEqual((await visit("POST", "/cart/tea", cookie)).cart, kept);
      written++;
      return async () => isDeepStrictEqual((await visit("GET", "/cart", cookie)).cart, kept);
    },
    async clear() {
      assert.equal((await store.all()).length, written);
      await store.clear();
    },
  };
}

async function cache(failed) {
  // By default keyv only emits errors, and the call looks like a success.
  const keyv = createKeyv(url, { namespace: `${prefix}-keyv`, throwOnErrors: true });
  keyv.on("error", failed);
  let written = 0;
  return {
    async write(n) {
      const keys = [`first${n}`, `page${n}`, `old${n}`];
      await keyv.set(keys[0], "one", TTL_MS);
      await keyv.setMany([{ key: keys[1], value: { n } }, { key: keys[2], value: "x" }]);
      assert.equal(await keyv.has(keys[2]), true);
      assert.equal(await keyv.delete(keys[2]), true);
      written += 2;
      return async () => isDeepStrictEqual(await keyv.getMany(keys), ["one", { n }, undefined]);
    },
    async clear() {
      const listed = new Set();
      for await (const [key] of keyv.iterator()) listed.add(key);
      assert.equal(listed.size, written);
      await keyv.clear();
    },
  };
}

// Connects one library, and returns its commands.
async function open(make) {
  const errors = new Set(), checks = new Map();
  const failed = (error) => errors.add(`${error.name}: ${error.message}`);
  const library = await make(failed);
  let working, n = 0;

  async function work() {
    for (; !ending; n++) {
      await library.write(n).then((check) => checks.set(n, check), failed);
      await sleep(PAUSE_MS);
    }
  }

  async function rounds(present) {
    const found = [];
    for (const [n, check] of checks) if ((await check()) === present) found.push(n);
    return found;
  }

  return {
    start() {
      ending = false;
      working = work();
      return [...errors];
    },
    async work() {
      const goal = checks.size + ROUNDS, deadline = Date.now() + PATIENCE_MS;
      while (checks.size < goal) {
        assert(Date.now() < deadline, `${make.name} is stuck: ${[...errors]}`);
        await sleep(10);
      }
      return [...errors];
    },
    async stop() {
      ending = true;
      await working;
      return [...errors];
    },
    check: () => rounds(false),
    clear: () => library.clear().then(() => rounds(true)),
  };
}

async function main() {
  const libraries = [await open(sessions), await open(cache)];
  for await (const command of readline.createInterface({ input: process.stdin })) {
    const answers = await Promise.all(libraries.map((library) => library[command]()));
    console.log(JSON.stringify({ "connect-redis": answers[0], keyv: answers[1] }));
  }
  process.exit();
}

main();
