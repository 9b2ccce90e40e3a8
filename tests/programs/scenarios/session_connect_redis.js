const { url, eq, listen, scenario } = require('../kit/kit');
const express = require('express'), session = require('express-session');
// The package exports only for `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
scenario({
  async visits() {
    const client = await require('redis').createClient({ url }).connect();
    const store = new RedisStore({ client, prefix: 'myapp:' });
    const app = express().use(session({ store, resave: false, saveUninitialized: false, secret: 'x' }));
    app.get('/', (req, res) => res.send(String(req.session.n = (req.session.n || 0) + 1)));
    app.get('/look', (req, res) => res.send(String(req.session.n)));
    app.get('/out', (req, res) => req.session.destroy(() => res.send('bye')));
    const site = await listen(app), first = await fetch(site);
    await first.text();
    const cookie = first.headers.get('set-cookie').split(';')[0];
    const get = async (path) => (await fetch(site + path, { headers: { cookie } })).text();
    eq([await get('/'), await get('/look'), await get('/out'), await get('/')], ['2', '2', 'bye', '1']);
  },
});
