// Keeps libraries at work. Arguments: two ports, a third or 0, and the names of the libraries.
//
// Each library has clients at both ports. With a third port they are behind balancers instead, which
// prefer that one. A line of input is a command, answered by a line of JSON, by library.
const { AsyncLocalStorage } = require("node:async_hooks");
const readline = require("node:readline");
const { balance } = require("./balancer.cjs");
const { Ledger, range, sleep, until } = require("./kit.cjs");

// Each returns `step(n)`, one piece of work, and may return `settle()`, which waits for its effects.
const LIBRARIES = { ...require("./queues.cjs"), ...require("./guards.cjs"), ...require("./sockets.cjs") };
const LANES = 3, STEPS = 14, PAUSE_MS = 100;

const [first, second, preferred] = process.argv.slice(2, 5).map(Number);
const names = process.argv.slice(5);
const reconnects = preferred !== 0;
// A job whose reply was lost waits until it counts as stalled. 30 s is the default of Bull and BullMQ.
const stallMs = reconnects ? 8_000 : 30_000;

const blame = new AsyncLocalStorage();
process.on("unhandledRejection", (error) => {
  const failed = blame.getStore();
  if (!failed) throw error;
  failed(new Error(`unhandled: ${error.message}`));
});

async function open(name) {
  const errors = new Set(), ledger = new Ledger();
  const failed = (error) => errors.add(`${error.name}: ${error.message}`);
  const balancer = reconnects && (await balance([preferred, first, second]));
  const ports = reconnects ? [balancer.port, balancer.port] : [first, second];
  const setting = { name, ports, ledger, failed, stallMs, reconnects };
  const library = await blame.run(failed, LIBRARIES[name], setting);
  let begun = 0, done = 0, ending = false;

  const lanes = range(LANES).map(() => blame.run(failed, async () => {
    while (!ending) {
      await library.step(begun++).then(() => done++, failed);
      await sleep(PAUSE_MS * Math.random() * 2);
    }
  }));

  return {
    async work() {
      const goal = done + STEPS;
      await until("progress", () => done >= goal).catch(failed);
      return [...errors];
    },
    mute: () => balancer.mute().then(() => [...errors]),
    async stop() {
      ending = true;
      let ended = false;
      Promise.all(lanes).then(() => (ended = true));
      await until("the last steps", () => ended).then(library.settle).catch(failed);
      return { errors: [...errors], too_rare: ledger.tooRare, too_often: ledger.tooOften };
    },
  };
}

async function main() {
  const libraries = await Promise.all(names.map(open));
  for await (const command of readline.createInterface({ input: process.stdin })) {
    const answers = await Promise.all(libraries.map((library) => library[command]()));
    console.log(JSON.stringify(Object.fromEntries(names.map((name, i) => [name, answers[i]]))));
  }
  process.exit();
}

main();
