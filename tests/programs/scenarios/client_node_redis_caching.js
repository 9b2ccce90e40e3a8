// node-redis, because redis-py caches only for a server that calls itself Redis 7.4 or later, which Valkey does not.
const { url, eq, sleep, scenario } = require('../kit/kit');
const { createClient } = require('redis');
scenario({
  async invalidation() {
    const writer = await createClient({ url }).connect();
    const reader = await createClient({ url, RESP: 3, clientSideCache: { ttl: 0, maxEntries: 0 } }).connect();
    await writer.set('city', 'New York');
    eq([await reader.get('city'), await reader.get('city')], ['New York', 'New York']);
    eq(reader.clientSideCache.stats().hitCount, 1);
    await writer.set('city', 'Paris');
    // The cached value never expires, so without an invalidation the step ends at its deadline.
    while (await reader.get('city') === 'New York') await sleep(10);
    eq(await reader.get('city'), 'Paris');
  },
});
