// What redis_clients.py does, for ioredis and node-redis.
const { once } = require("node:events");

const [scenario, port] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}/1`;

function ioredis(Redis) {
  const client = new Redis(url);
  return {
    protocol: async () => /resp=(\d)/.exec(await client.client("INFO"))[1],
    add: (key, value) => client.set(key, value, "PX", 600_000, "NX"),
    get: (keys) => client.mget(keys),
    incr: (key) => client.incr(key),
    ping: () => client.ping(),
    score: (key) => client.zscore(key, "a"),
    async transaction(count, scores) {
      const replies = await client.multi().incr(count).zadd(scores, 1.5, "a").exec();
      return replies.map(([error, reply]) => error ?? reply);
    },
  };
}

async function nodeRedis({ createClient }) {
  // Without a listener, a closed connection would end the process.
  const client = await createClient({ url }).on("error", () => {}).connect();
  return {
    protocol: async () => (await client.clientInfo()).resp,
    add: (key, value) => client.set(key, value, { PX: 600_000, NX: true }),
    get: (keys) => client.mGet(keys),
    incr: (key) => client.incr(key),
    ping: () => client.ping(),
    score: (key) => client.zScore(key, "a"),
    transaction: (count, scores) =>
      client.multi().incr(count).zAdd(scores, { score: 1.5, value: "a" }).exec(),
  };
}

const outcome = (calling) => calling.catch((error) => error.message.replace(/^ERR /, ""));

const scenarios = {
  async commands(client, name) {
    const [text, count, scores] = ["text", "count", "scores"].map((key) => `${name}:${key}`);
    return {
      protocol: Number(await client.protocol()),
      set: [await client.add(text, "grüß"), await client.add(text, "grüß")].map(Boolean),
      get: await client.get([text, `${name}:none`]),
      transaction: await client.transaction(count, scores),
      pipeline: await Promise.all(Array.from({ length: 100 }, () => client.incr(count))),
      score: Number(await client.score(scores)),
      error: await outcome(client.incr(scores)),
    };
  },
  async outage(client, name) {
    const first = await outcome(client.incr(`${name}:first`));
    // The node closes the connection after that reply.
    await client.ping().catch(() => client.ping());
    return [first, await outcome(client.incr(`${name}:second`))];
  },
};

async function main() {
  const clients = {
    "ioredis-5": ioredis(require("ioredis5")),
    "ioredis-6": ioredis(require("ioredis")),
    "node-redis-5": await nodeRedis(require("redis5")),
    "node-redis-6": await nodeRedis(require("redis")),
  };
  if (scenario === "outage") {
    for (const [name, client] of Object.entries(clients)) await client.add(`${name}:before`, "1");
    console.log("connected");
    await once(process.stdin, "data");
  }
  const run = async ([name, client]) => [name, await scenarios[scenario](client, name)];
  const seen = await Promise.all(Object.entries(clients).map(run));
  console.log(JSON.stringify(Object.fromEntries(seen)));
  process.exit();
}

main();
