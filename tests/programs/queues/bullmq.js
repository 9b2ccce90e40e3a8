// The producer and the worker of BullMQ for tests/programs/jobs, which describes both.
const { appendFileSync } = require('fs'), { createInterface } = require('readline');
const { Queue, Worker } = require('bullmq');
const connection = { host: '127.0.0.1', port: Number(process.env.PORT) };

async function produce() {
  const queue = new Queue('jobs', { connection }).on('error', console.error);
  let number = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    for (let left = Number(line); left > 0; number++) {
      try {
        await queue.add('note', { number });
        appendFileSync('acknowledged', `${number}\n`);
        left--;
      } catch (error) {
        console.error(error);
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    }
  }
}

if (process.argv[2] === 'produce') {
  produce();
} else {
  const note = async (job) => appendFileSync('done', `${job.data.number}\n`);
  new Worker('jobs', note, { connection, concurrency: 10 }).on('error', console.error);
}
