// The console's rates, latencies and waits are those that clients have had, and INFO and the metrics agree.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { assertNothingIsCut, figuresOf, open, shows, textOf } from './browser.mjs';
import { eventually } from './eventually.mjs';
import { primaryFirst, sendAtOnce, sendSteadily, startCluster, startNode } from './nodes.mjs';

const HOLD_MS = 2000;
/** A sleeping worker notices a stop only after its timeout. */
const HELD_US_MIN = 1_700_000;

async function countingConsole(t, node) {
  const page = await open(t, node.url);
  await shows(page, '#figures', /requests\/s/);
  return page;
}

const showsRate = (page, name, perSecond) => eventually(async () => {
  const shown = (await figuresOf(page))[name];
  assert.ok(Math.abs(shown - perSecond) < perSecond / 10, `${shown} ${name}`);
});

/** Fails soon. On a busy machine the page can miss its ten seconds, so the caller repeats what has held requests. */
const showsHold = page => eventually(async () => {
  const { p99 } = await figuresOf(page);
  assert.ok(p99 >= HELD_US_MIN, `the p99 is ${p99} µs`);
}, 8000);

/** Stops a node while requests arrive, until the page has that in its p99. */
const showsStop = (page, node, send) => eventually(async () => {
  await node.stop();
  const replies = sendAtOnce(600, send);
  await sleep(HOLD_MS);
  node.signal('SIGCONT');
  await replies;
  await showsHold(page);
});

async function p99InInfo(client, field) {
  return Number((await client.info('latencystats')).match(`${field}:.*p99=([\\d.]+)`)[1]);
}

describe('the figures of the console', { concurrency: true }, () => {
  test('count from the opening of the page, and by the time that has passed', async t => {
    const node = await startNode(t);
    const client = await node.client();
    await sendAtOnce(3000, () => client.get('earlier'));
    const page = await countingConsole(t, node);
    assert.equal((await figuresOf(page))['requests/s'], 0);
    assert.doesNotMatch(await textOf(page, '#commands'), /GET/);

    const showsBurst = async () => {
      const [, rate, seconds] = (await textOf(page, 'main')).match(/(\d+) requests\/s.*?the last (\d+) s/).map(Number);
      assert.ok(Math.abs(900 / rate - seconds) < 0.6, `900 requests in ${seconds} s are not ${rate} a second`);
    };
    // If the page misses a burst, the next one comes after that has left its ten seconds.
    await eventually(() => sendAtOnce(900, () => client.get('later')).then(() => eventually(showsBurst, 15_000)));
  });

  test('show a steady rate', async t => {
    const node = await startNode(t);
    const client = await node.client();
    sendSteadily(t, 300, () => client.get('key'));
    const page = await countingConsole(t, node);
    await showsRate(page, 'requests/s', 300);
    await shows(page, '#commands', /GET (2[89]|3[01])\d /);
  });

  for (const [command, send] of [['get', client => client.get('key')], ['set', client => client.set('key', 'v')]]) {
    test(`include the time in which a stopped node did not read a ${command}`, async t => {
      const node = await startNode(t);
      const client = await node.client();
      await send(client);
      const page = await countingConsole(t, node);
      const namesStop = async () =>
        assert.match(await textOf(page, '#stalls'), /A worker that did not run .*SIGSTOP stopped the process/);
      // On a busy machine the worker may go on before another thread has handled SIGCONT, and then knows no reason.
      await eventually(() => showsStop(page, node, () => send(client)).then(() => eventually(namesStop, 3000)));
      assert.ok(await p99InInfo(client, `latency_percentiles_usec_${command}`) >= HELD_US_MIN);
      const series = `annulus_operation_duration_seconds_sum{operation="${command}",level="",stage="total"}`;
      assert.ok(await node.metric(series) * 1e6 >= 100 * HELD_US_MIN);
      const tooltips = await page.locator('#latency-plot title').allTextContents();
      assert.ok(tooltips.some(tooltip => /p99 [\d.]+ s/.test(tooltip)), `the plot lacks the stop: ${tooltips}`);
    });
  }

  test('include the time of a pause, and say what it was', async t => {
    const node = await startNode(t);
    const [operator, writer] = [await node.client(), await node.client()];
    const page = await countingConsole(t, node);
    await eventually(async () => {
      await operator.client('PAUSE', HOLD_MS, 'WRITE');
      const first = writer.set('key', 'value');
      // The further requests then lie unread behind one that is held back.
      await sleep(HOLD_MS / 10);
      await Promise.all([first, sendAtOnce(600, () => writer.set('key', 'value'))]);
      await showsHold(page);
      assert.match(await textOf(page, '#waits'), /The end of a pause .* CLIENT PAUSE/);
    });
    assert.ok(await p99InInfo(operator, 'latency_percentiles_usec_set') >= HELD_US_MIN);
  });

  test('of a follower are those of its clients', async t => {
    // The follower must stay one, however long a busy machine silences its primary.
    const [, follower] = await primaryFirst(await startCluster(t, 'mirror', '--primary-timeout-ms', '60000'));
    const [client, consumer] = [await follower.client(), await follower.client()];
    await client.set('key', 'value');
    await assert.rejects(client.incr('key'));
    await consumer.blpop('queue', 0.01);
    await sendAtOnce(97, () => client.get('key'));
    assert.match(await (await follower.client()).info('stats'), /proxied_requests:100\r\nproxied_errors:1\r/);
    assert.equal(await follower.metric('annulus_proxied_requests_total'), 100);
    assert.equal(await follower.metric('annulus_proxied_duration_seconds_count'), 99, 'BLPOP has no latency');

    sendSteadily(t, 300, number => number % 3 ? client.set('key', 'value') : client.incr('key'));
    const page = await countingConsole(t, follower);
    await showsRate(page, 'requests/s', 300);
    await showsRate(page, 'errors/s', 100);
    await shows(page, '#waits', /The way to the primary and back/);
    await shows(page, '#commands', /passed on to the primary \d/);
    await showsStop(page, follower, () => client.get('key'));
    await assertNothingIsCut(page, 'follower');
  });
});
