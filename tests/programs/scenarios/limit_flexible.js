const { url, eq, scenario } = require('../kit/kit');
const Redis = require('ioredis'), { RateLimiterRedis } = require('rate-limiter-flexible');
const limiter = new RateLimiterRedis({ storeClient: new Redis(url), points: 10, duration: 60 });
const passes = () => limiter.consume('ann')
  .then(() => 1, (refusal) => { if (refusal instanceof Error) throw refusal; return 0; });
scenario({
  async consume() { eq((await Promise.all(Array.from({ length: 30 }, passes))).reduce((a, b) => a + b), 10); },
  async getBlockDelete() {
    eq((await limiter.get('ann')).remainingPoints, 0);
    await limiter.delete('ann');
    eq(await passes(), 1);
    await limiter.block('ann', 10);
    eq(await passes(), 0);
  },
});
