const { url, eq, sleep, scenario } = require('../kit/kit');
const Redis = require('ioredis'), Redlock = require('redlock').default;
const redlock = new Redlock([new Redis(url)]);
scenario({
  async extendAndRelease() {
    const lock = await redlock.acquire(['a'], 5000);
    eq(await redlock.acquire(['a'], 5000, { retryCount: 0 }).then(() => 'twice', () => 'refused'), 'refused');
    await (await lock.extend(5000)).release();
  },
  async excludes() {
    let counter = 0;
    const addOne = async () => { const seen = counter; await sleep(5); counter = seen + 1; };
    await Promise.all([1, 2, 3].map(() => redlock.using(['b'], 5000, addOne)));
    eq(counter, 3);
  },
});
