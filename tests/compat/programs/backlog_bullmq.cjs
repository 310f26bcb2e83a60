// The same as backlog_celery.py, with BullMQ.
const { Queue, Worker } = require("bullmq");

const connection = { host: "127.0.0.1", port: Number(process.argv[3]) };

async function fill() {
  const queue = new Queue("backlog", { connection });
  let sent = 0;
  try {
    for (; ; sent++) {
      await queue.add("job", { sent, padding: "x".repeat(100000) }, { removeOnComplete: true });
    }
  } catch (error) {
    if (!error.message.includes("too full")) throw error;
  }
  console.log(String(sent));
  await queue.close();
}

if (process.argv[2] === "fill") {
  fill();
} else {
  const worker = new Worker("backlog", async () => {}, { connection });
  worker.on("completed", (job) => console.log(`done ${job.data.sent}`));
  worker.on("error", (error) => console.log(error.message));
}
