// A rate limiter for tests/programs/replays. Like the producers in `queues`, it reads counts from its standard input,
// and appends a line to the file `done` for each request that it has let through or refused.
const { appendFileSync } = require('fs'), { createInterface } = require('readline');
const Redis = require('ioredis'), { RateLimiterRedis } = require('rate-limiter-flexible');
const storeClient = new Redis(Number(process.env.PORT), '127.0.0.1');
const limiter = new RateLimiterRedis({ storeClient, points: 10, duration: 600 });

async function serve() {
  let number = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    for (let left = Number(line); left > 0; left--) {
      await limiter.consume(`user-${number % 50}`).catch((refusal) => { if (refusal instanceof Error) throw refusal; });
      appendFileSync('done', `${number++}\n`);
    }
  }
}

serve();
