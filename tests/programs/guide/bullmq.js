// The application of BullMQ and ioredis for tests/programs/failover, which describes it.
const { appendFileSync, readFileSync } = require('fs'), { setTimeout } = require('timers/promises');
const { Queue, QueueEvents, Worker } = require('bullmq'), Redis = require('ioredis');
const connection = new Function(`${readFileSync('settings')}; return connection;`)();
const record = (role, sent) => appendFileSync(role, `${sent}\n`);
const redis = new Redis(connection).on('error', console.error);

async function send() {
  const queue = new Queue('jobs', { connection }).on('error', console.error);
  for (;; await setTimeout(200)) {
    const sent = String(Date.now() / 1000);
    await Promise.all([queue.add(sent, {}), redis.publish('ioredis', sent)])
      .then(() => record('sender', sent), console.error);
  }
}

if (process.argv[2] === 'send') {
  send();
} else {
  new Worker('jobs', async ({ name }) => record('worker', name), { connection }).on('error', console.error);
  new QueueEvents('jobs', { connection }).on('added', ({ name }) => record('events', name)).on('error', console.error);
  redis.on('message', (_, sent) => record('subscriber', sent)).subscribe('ioredis');
}
