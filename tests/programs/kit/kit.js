// What the Node scenarios share: scenario({name: async step, ...}) runs the steps in order and ends the process.
const { isDeepStrictEqual, inspect } = require('util');
const host = '127.0.0.1', port = Number(process.env.PORT);
class Wrong extends Error {}
class Late extends Error {}
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
let crash = () => {};
process.on('uncaughtException', (error) => crash(error));
process.on('unhandledRejection', (error) => crash(error));
module.exports = {
  host, port, url: `redis://${host}:${port}`, sleep,
  eq(got, expected) {
    if (!isDeepStrictEqual(got, expected)) throw new Wrong(`got ${inspect(got)}, expected ${inspect(expected)}`);
  },
  // Starts a web server and returns its address.
  listen: (server) => new Promise((resolve) => {
    const listening = server.listen(0, host, () => resolve(`http://${host}:${listening.address().port}`));
  }),
  async scenario(steps) {
    let failed = false;
    for (const [name, step] of Object.entries(steps)) {
      try {
        await Promise.race([new Promise((_, reject) => { crash = reject; }), step(),
          sleep(12000).then(() => { throw new Late('no result in time'); })]);
        console.log(`step ok ${name}`);
      } catch (error) {
        failed = true;
        const verdict = error instanceof Wrong ? 'WRONG' : error instanceof Late ? 'hangs' : 'error';
        const why = String(error?.message ?? inspect(error)).replace(/\s+/g, ' ').slice(0, 400);
        console.log(`step ${verdict} ${name}: ${why}`);
        if (verdict === 'hangs') break;
      }
    }
    process.exit(Number(failed));
  },
};
