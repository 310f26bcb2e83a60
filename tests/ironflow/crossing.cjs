// A worker of @ironflow/node that answers the events of test_crossing.py. It ends with its stdin.
const { createEventDefinitionRegistry, defineEvent } = require("@ironflow/core");
const { createClient, createFunction, createNoopLogger, createWorker } = require("@ironflow/node");

const serverUrl = process.argv[2];
const client = createClient({ serverUrl });
const seen = ({ id, name, version, metadata, data }) => ({ id, name, version, metadata, data });

const eventDefinitions = createEventDefinitionRegistry();
eventDefinitions.register(defineEvent({ name: "order.placed", version: 2 }));
eventDefinitions.register(
  defineEvent({ name: "order.placed", version: 3, upcast: (data) => ({ ...data, upcast: true }) }),
);

const config = { id: "answer", triggers: [{ event: "order.*" }] };
const answer = createFunction(config, async ({ event, step }) => {
  const review = await step.waitForEvent("review", { event: "review.*", match: "data.id" });
  await step.run("answer", () =>
    client.emit(
      "answer.sent",
      { trigger: seen(event), review: seen(review) },
      { version: 4, metadata: { from: "javascript" } },
    ),
  );
});

createWorker({ serverUrl, functions: [answer], eventDefinitions, logger: createNoopLogger() }).start();
process.stdin.on("end", () => process.exit(0)).resume();
