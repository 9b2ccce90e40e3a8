const { url, eq, listen, scenario } = require('../kit/kit');
const { Server } = require('socket.io'), { io } = require('socket.io-client');
const { createAdapter } = require('@socket.io/redis-adapter');
async function node() {
  const pub = await require('redis').createClient({ url }).connect(), sub = await pub.duplicate().connect();
  const http = require('http').createServer(), server = new Server(http, { adapter: createAdapter(pub, sub) });
  return { server, site: await listen(http) };
}
scenario({
  async acrossServers() {
    const one = await node(), two = await node(), client = io(two.site);
    await new Promise((resolve) => client.on('connect', resolve));
    const heard = new Promise((resolve) => client.on('news', resolve));
    one.server.emit('news', 'hello');
    eq(await heard, 'hello');
    eq((await one.server.fetchSockets()).map((socket) => socket.id), [client.id]);
  },
});
