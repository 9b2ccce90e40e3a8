// The producer and the worker of Bull and of BullMQ for tests/programs/jobs, which describes both. The first argument
// is the package. With MIXED set, the producer takes turns with single jobs, bulks and, in BullMQ, flows.
const { appendFileSync } = require('fs'), { createInterface } = require('readline');
const [name, role] = process.argv.slice(2), library = require(name);
const connection = { host: '127.0.0.1', port: Number(process.env.PORT) };
const note = async (job) => appendFileSync('done', `${job.data.number}\n`);
const bull = () => new library('jobs', { redis: connection }).on('error', console.error);

// The ways to add jobs, each with the number of jobs that it adds.
function ways() {
  const job = (number) => ({ name: 'note', data: { number } });
  const queue = name === 'bull' ? bull() : new library.Queue('jobs', { connection }).on('error', console.error);
  const all = [[1, (first) => queue.add('note', { number: first })]];
  if (process.env.MIXED) {
    all.push([2, (first) => queue.addBulk([job(first), job(first + 1)])]);
  }
  if (process.env.MIXED && name !== 'bull') {
    const flows = new library.FlowProducer({ connection }).on('error', console.error);
    const node = (number) => ({ ...job(number), queueName: 'jobs' });
    all.push([2, (first) => flows.add({ ...node(first), children: [node(first + 1)] })]);
  }
  return all;
}

async function produce() {
  const all = ways();
  let number = 0, turn = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    for (let left = Number(line); left > 0; ) {
      const [count, add] = all[left > 1 ? turn++ % all.length : 0], first = number;
      number += count;
      try {
        await add(first);
        appendFileSync('acknowledged', Array.from({ length: count }, (_, at) => `${first + at}\n`).join(''));
        left -= count;
      } catch (error) {
        console.error(error);
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    }
  }
}

if (role === 'produce') {
  produce();
} else if (name === 'bull') {
  bull().process('note', 10, note);
} else {
  new library.Worker('jobs', note, { connection, concurrency: 10 }).on('error', console.error);
}
