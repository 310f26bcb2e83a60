// Two Socket.IO servers, one at each port, each with a client in the same room.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const Redis = require("ioredis");
const { createClient } = require("redis");
const { Server } = require("socket.io");
const { io: connect } = require("socket.io-client");
const { HOST, until } = require("./kit.cjs");

const ANSWER_MS = 30_000;

async function chat({ ports, ledger, reconnects }, adapterAt) {
  const servers = await Promise.all(ports.map(async (port, side) => {
    const listener = http.createServer();
    const server = new Server(listener, { adapter: await adapterAt(port) });
    server.on("connection", (socket) => socket.join("room"));
    await once(listener.listen(0, HOST), "listening");
    const client = connect(`http://${HOST}:${listener.address().port}`, { transports: ["websocket"] });
    client.on("said", (text) => ledger.note(`${text}-to-${side}`));
    client.on("who", (answer) => answer(side));
    await new Promise((resolve) => client.once("connect", resolve));
    return server;
  }));

  // Messages keep their order, so all earlier ones have arrived, or are lost, when this returns.
  async function meet(text) {
    await until("both servers to hear each other", () => {
      servers.forEach((server, side) => server.to("room").emit("said", `${text}-${side}`));
      return ledger.count(`${text}-0-to-1`) && ledger.count(`${text}-1-to-0`);
    });
    await until("both servers to be counted", async () =>
      (await Promise.all(servers.map((server) => server.sockets.adapter.serverCount()))).join() === "2,2");
    for (const server of servers) {
      assert.equal((await server.in("room").fetchSockets()).length, 2);
      assert.deepEqual((await server.timeout(ANSWER_MS).emitWithAck("who")).sort(), [0, 1]);
    }
  }

  await meet("hello");
  return {
    async step(n) {
      const from = n % 2, text = `message-${n}`;
      servers[from].to("room").emit("said", text, Buffer.from([0, 255]));
      for (const side of [0, 1]) ledger.expect(`${text}-to-${side}`);
      if (!reconnects) await until(text, () => ledger.count(`${text}-to-${1 - from}`));
    },
    settle: () => meet("goodbye"),
  };
}

const ioredisAt = (port, { failed }) => new Redis({ host: HOST, port }).on("error", failed);

function adapter(setting) {
  const { createAdapter } = require("@socket.io/redis-adapter");
  return chat(setting, (port) =>
    createAdapter(ioredisAt(port, setting), ioredisAt(port, setting), { key: setting.name }));
}

function shardedAdapter(setting) {
  const { createShardedAdapter } = require("@socket.io/redis-adapter");
  const at = (port) => createClient({ url: `redis://${HOST}:${port}` }).on("error", setting.failed).connect();
  return chat(setting, async (port) =>
    createShardedAdapter(await at(port), await at(port), { channelPrefix: setting.name }));
}

function streamsAdapter(setting) {
  const { createAdapter } = require("@socket.io/redis-streams-adapter");
  return chat(setting, (port) =>
    createAdapter(ioredisAt(port, setting), { streamName: setting.name, channelPrefix: setting.name }));
}

module.exports = { "socket.io": adapter, "socket.io-sharded": shardedAdapter, "socket.io-streams": streamsAdapter };
