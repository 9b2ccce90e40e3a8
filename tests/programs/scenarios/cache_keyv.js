const { url, eq, sleep, scenario } = require('../kit/kit');
const { Keyv } = require('keyv');
const KeyvRedis = require('@keyv/redis').default;
const keyv = new Keyv(new KeyvRedis(url));
keyv.on('error', (error) => console.log('error event:', error.message));
scenario({
  async basics() {
    await keyv.set('a', { x: 1 }); await keyv.set('short', 1, 100); await sleep(200);
    eq([await keyv.get('a'), await keyv.get('short'), await keyv.delete('a'), await keyv.has('a')],
      [{ x: 1 }, undefined, true, false]);
  },
  async setMany() {
    console.log('setMany returned', await keyv.setMany([{ key: 'x', value: 1 }, { key: 'y', value: 2 }]));
    eq(await keyv.getMany(['x', 'y']), [1, 2]);
  },
  async deleteMany() {
    await keyv.set('p', 1); await keyv.set('q', 2);
    console.log('deleteMany returned', await keyv.deleteMany(['p', 'q']));
    eq([await keyv.get('p'), await keyv.get('q')], [undefined, undefined]);
  },
  async clear() { await keyv.set('z', 1); await keyv.clear(); eq(await keyv.get('z'), undefined); },
});
