// A TCP balancer that gives each connection to the first of its ports that accepts it.
const { once } = require("node:events");
const net = require("node:net");
const { HOST, until } = require("./kit.cjs");

async function connectToFirst(ports) {
  for (const port of ports) {
    const node = net.connect({ host: HOST, port, noDelay: true });
    if (await once(node, "connect").then(() => true, () => false)) return node;
  }
}

async function balance(ports) {
  let muted = false, lostReplies = 0;
  const server = net.createServer({ noDelay: true }, async (client) => {
    client.on("error", () => {});
    const node = await connectToFirst(ports);
    if (!node) return client.destroy();
    const isFirst = node.remotePort === ports[0];
    node.on("error", () => {}).on("close", () => client.destroy());
    node.on("data", (reply) => (muted && isFirst ? lostReplies++ : client.write(reply)));
    client.on("close", () => node.destroy()).pipe(node);
  });
  await once(server.listen(0, HOST), "listening");
  return {
    port: server.address().port,
    // From now on the first port gets requests, but its replies are lost, as in a crash.
    mute() {
      muted = true;
      return until("a reply to lose", () => lostReplies > 0);
    },
  };
}

module.exports = { balance };
