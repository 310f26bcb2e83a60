// What the programs of this directory share.
const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");

const HOST = "127.0.0.1", PATIENCE_MS = 80_000;

const range = (count) => [...Array(count).keys()];

async function until(what, holds) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await holds())) {
    assert(Date.now() < deadline, `waited in vain for ${what}`);
    await sleep(25);
  }
}

// Counts in this process how often things happen, and how often they should.
class Ledger {
  #due = new Map();
  #seen = new Map();

  expect(name, times = 1) {
    this.#due.set(name, times);
  }

  // Returns how often it has happened now.
  note(name) {
    this.#seen.set(name, this.count(name) + 1);
    return this.count(name);
  }

  count(name) {
    return this.#seen.get(name) ?? 0;
  }

  #names(differs) {
    return [...this.#due].filter(([name, due]) => differs(this.count(name), due)).map(([name]) => name);
  }

  get tooRare() {
    return this.#names((seen, due) => seen < due);
  }

  get tooOften() {
    return this.#names((seen, due) => seen > due);
  }
}

module.exports = { HOST, Ledger, range, sleep, until };
