// Locks and rate limiters. Clients at both ports contend.
const { once } = require("node:events");
const Redis = require("ioredis");
const { HOST, range, sleep } = require("./kit.cjs");

const ALLOWED = 3, ATTEMPTS = 5, WINDOW_S = 600, LOCK_MS = 600_000;

const ioredisAt = (port, failed) => new Redis({ host: HOST, port }).on("error", failed);

async function redlock({ name, ports, ledger, failed }) {
  const Redlock = require("redlock");
  const locks = ports.map((port) =>
    new Redlock([ioredisAt(port, failed)], { retryCount: -1, retryDelay: 50, retryJitter: 40 })
      .on("clientError", failed));
  let holders = 0;
  return {
    async step(n) {
      const lock = await locks[n % 2].lock([`${name}:a`, `${name}:b`], LOCK_MS);
      holders++;
      try {
        await lock.extend(LOCK_MS);
        await sleep(5);
        ledger.expect(`holders-${n}`);
        for (const _ of range(holders)) ledger.note(`holders-${n}`);
      } finally {
        holders--;
        await lock.unlock();
      }
    },
  };
}

// Each step is a new user who tries too often. `doors` say whether they admit a user.
function limited(ledger, doors) {
  return {
    async step(n) {
      const user = `user-${n}`;
      ledger.expect(user, ALLOWED);
      await Promise.all(range(ATTEMPTS).map(async (attempt) => {
        if (await doors[attempt % 2](user)) ledger.note(user);
      }));
    },
  };
}

async function rateLimiterFlexible({ name, ports, ledger, failed }) {
  const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
  return limited(ledger, ports.map((port) => {
    const storeClient = ioredisAt(port, failed);
    const limiter = new RateLimiterRedis({ storeClient, keyPrefix: name, points: ALLOWED, duration: WINDOW_S });
    return (user) => limiter.consume(user).then(() => true, (refusal) => {
      if (!(refusal instanceof RateLimiterRes)) throw refusal;
    });
  }));
}

async function rateLimitRedis({ name, ports, ledger, failed }) {
  const express = require("express");
  const { rateLimit } = require("express-rate-limit");
  const { RedisStore } = require("rate-limit-redis");
  const { createClient } = require("redis");
  return limited(ledger, await Promise.all(ports.map(async (port) => {
    const client = await createClient({ url: `redis://${HOST}:${port}` }).on("error", failed).connect();
    const store = new RedisStore({ prefix: `${name}:`, sendCommand: (...words) => client.sendCommand(words) });
    const keyGenerator = (request) => request.path;
    const server = express()
      .use(rateLimit({ store, keyGenerator, limit: ALLOWED, windowMs: WINDOW_S * 1000 }))
      .use((request, response) => response.send("welcome"))
      .use((error, request, response, next) => response.status(500).send(error.message))
      .listen(0, HOST);
    await once(server, "listening");
    return async (user) => {
      const response = await fetch(`http://${HOST}:${server.address().port}/${user}`);
      const text = await response.text();
      if (!response.ok && response.status !== 429) throw new Error(text);
      return response.ok;
    };
  })));
}

module.exports = { redlock, "rate-limiter-flexible": rateLimiterFlexible, "rate-limit-redis": rateLimitRedis };
