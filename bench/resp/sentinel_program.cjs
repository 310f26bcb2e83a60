// One Sentinel client of JavaScript in a loop; sentinel_program.py describes arguments and output.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const [name, settings] = process.argv.slice(2);
const given = JSON.parse(settings);
const nodes = given.nodes.map(([host, port]) => ({ host, port }));
const password = given.key ?? undefined;
const tls = given.ca ? { ca: fs.readFileSync(given.ca) } : undefined;
const PAUSE_MS = 50;

function ioredis(library) {
  const Redis = require(library);
  return new Redis({
    sentinels: nodes,
    name: "mymaster",
    db: given.db,
    // Version 5 ends for good if a sentinel's message arrives while it reconnects.
    failoverDetector: library !== "ioredis5",
    sentinelCommandTimeout: given.timeout_s * 1000,
    password,
    sentinelPassword: password,
    tls,
    sentinelTLS: tls,
    enableTLSForSentinelMode: true,
  }).on("error", console.error);
}

function nodeRedis() {
  const socket = { tls: Boolean(tls), ...tls };
  return require("redis")
    .createSentinel({
      name: "mymaster",
      // Its sentinel outlives the master, so it depends on that sentinel's messages.
      sentinelRootNodes: nodes.reverse(),
      nodeClientOptions: { database: given.db, password, socket },
      sentinelClientOptions: { password, socket },
    })
    .on("error", console.error)
    .connect();
}

async function main() {
  const client = name === "node-redis" ? await nodeRedis() : ioredis(name);
  for (let number = 1; ; await sleep(PAUSE_MS)) {
    const began = Date.now() / 1000;
    const outcome = await client.incr(name).then(
      (count) => (count >= number++ ? "ok" : "wrong"),
      (error) => JSON.stringify(String(error)),
    );
    console.log(began, Date.now() / 1000, outcome);
  }
}

main();
