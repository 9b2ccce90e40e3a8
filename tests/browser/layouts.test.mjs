// What the console shows of a standalone node, a mirror and a ring, also in an outage, and that all of it can be read.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { assertNothingIsCut, figuresOf, open, shows, textOf } from './browser.mjs';
import { eventually } from './eventually.mjs';
import { primaryFirst, sendSteadily, startCluster, startNode } from './nodes.mjs';

const HOSTILE = `<img src=x onerror=document.title='harmed'>${'long'.repeat(15)}`;

/** Words of the node's code, which explain nothing. */
const JARGON = /\bturn\b|no level|undefined|null|NaN|\[object|\b[a-z]+_[a-z]+\b/;
const WORDS_OF_A_RING = /\b(ring|lead|voter|replica|epoch|token)\w*|What moves|dead cells/i;

/** A console under load, which has begun to draw the line of its p99. */
async function busyConsole(t, node) {
  const client = await node.client({ connectionName: '<b>shop</b>' });
  await client.config('SET', 'slowlog-log-slower-than', 0);
  await client.set(HOSTILE, 'v'.repeat(2000));
  await client.config('SET', 'slowlog-log-slower-than', -1);
  sendSteadily(t, 100, number => number % 4 ? client.get('key') : client.set('key', 'value'));
  const page = await open(t, node.url);
  await page.waitForSelector('#latency-plot path.p99[d*=L]', { state: 'attached' });
  return { client, page };
}

async function lookUp(page, key) {
  await page.fill('#key', key);
  await page.press('#key', 'Enter');
}

/** Waits until the page has the advice of each problem that the node reports. */
const showsAllAdvice = (page, node) => eventually(async () => {
  const events = (await fetch(`${node.url}events`)).body.pipeThrough(new TextDecoderStream());
  let event = '';
  for await (const text of events) {
    event += text;
    if (event.includes('\n\n')) break;
  }
  const { problems } = JSON.parse(event.split('\n\n')[0].slice('data: '.length)).health;
  assert.ok(problems.length > 1, 'an outage has several problems');
  const shown = await textOf(page, '#health');
  problems.forEach(({ advice }) => assert.ok(shown.includes(advice.replaceAll('`', '')), `${advice} in ${shown}`));
});

/** Runs in the page: the least contrast between a visible text and the card behind it, as WCAG defines it. */
function leastContrast() {
  const luminance = colour => {
    const linear = share => share <= 0.04045 ? share / 12.92 : ((share + 0.055) / 1.055) ** 2.4;
    const [red, green, blue] = colour.match(/\d+/g).map(byte => linear(byte / 255));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  };
  const card = luminance(getComputedStyle(document.querySelector('section')).backgroundColor);
  const texts = [...document.querySelectorAll('section :not(button)')].filter(it => it.checkVisibility());
  const ratios = texts.map(text => luminance(getComputedStyle(text).color) / card);
  return { isDark: card < 0.5, contrast: Math.min(...ratios.map(ratio => Math.max(ratio, 1 / ratio))) };
}

describe('the console', { concurrency: true }, () => {
  test('of a standalone node shows nothing of a cluster, and the texts of users as text', async t => {
    const node = await startNode(t);
    const { page } = await busyConsole(t, node);
    await shows(page, '#slow-log', /<img src=x .* named <b>shop<\/b>/);
    await lookUp(page, HOSTILE);
    await shows(page, '#found', /This node stores a string of 2 KiB/);
    await shows(page, '#culprits', /<img src=x/);
    assert.equal(await page.locator('img, section b b').count(), 0);

    const text = await textOf(page, 'body');
    for (const words of [JARGON, WORDS_OF_A_RING, /primary|follower|cluster|\bNodes\b/]) {
      assert.doesNotMatch(text, words);
    }
    await assertNothingIsCut(page, 'standalone');
    for (const colorScheme of ['light', 'dark']) {
      await page.emulateMedia({ colorScheme });
      const { isDark, contrast } = await page.evaluate(leastContrast);
      assert.ok(isDark === (colorScheme === 'dark') && contrast >= 4.5, `a contrast of ${contrast} in ${colorScheme}`);
    }
  });

  test('keeps selected text, says so, and updates the rest meanwhile', async t => {
    const node = await startNode(t);
    const { client, page } = await busyConsole(t, node);
    const selected = () => page.evaluate(() => getSelection().toString());
    for (const [number, selector] of ['#health p', '#about p', '#figures p'].entries()) {
      await page.click(selector, { clickCount: 3, position: { x: 60, y: 8 } });
      const text = await selected();
      assert.notEqual(text.trim(), '');
      for (const key of [`first-${number}`, `second-${number}`]) {
        await client.multi().flushall().set(key, 'v'.repeat(2000)).exec();
        await shows(page, '#culprits', new RegExp(key));
      }
      assert.equal(await selected(), text);
    }
    await page.waitForSelector('#figures.held');
    assert.equal(await page.locator('.held').count(), 1);
    await page.evaluate(() => getSelection().empty());
    await page.waitForSelector('#figures:not(.held)');
  });

  test('of a mirror shows its primary and no ring, and all advice in an outage', async t => {
    const nodes = await startCluster(t, 'mirror');
    const [primary, ...followers] = await primaryFirst(nodes);
    const { page } = await busyConsole(t, primary);
    await shows(page, '#health', /^Healthy/);
    await shows(page, '#primary', /^annulus-production-\d is the primary/);
    await shows(page, '#nodes', /alive follower all keys \d+ ms/);
    // On a busy machine, another node may have become the primary.
    await shows(page, '#waits', /Other nodes that store the key|The disk|The way to the primary/);
    await lookUp(page, HOSTILE);
    await shows(page, '#found', /This node stores a string/);
    for (const words of [JARGON, WORDS_OF_A_RING]) {
      assert.doesNotMatch(await textOf(page, 'body'), words);
    }
    await assertNothingIsCut(page, 'primary');

    await Promise.all(followers.map(follower => follower.kill()));
    await page.waitForSelector('#health h1.bad');
    await showsAllAdvice(page, primary);
    await eventually(async () => {
      const figures = await figuresOf(page);
      assert.ok(figures['errors/s'] > 0 && figures['requests/s'] >= figures['errors/s'] && figures.longest > 2e6,
        `requests wait for seconds, and are then refused: ${JSON.stringify(figures)}`);
    });
    await assertNothingIsCut(page, 'mirror-outage');
  });

  test('of a ring shows its nodes die, and then says that it has lost its own', async t => {
    const nodes = await startCluster(t, 'ring');
    const { page } = await busyConsole(t, nodes[0]);
    await shows(page, '#health', /^Healthy/);
    await shows(page, '#leader', /^annulus-production-\d has led the cluster/);
    await shows(page, '#ring', /epoch \d+/);
    await shows(page, '#commands', /GET at \w+/);
    await shows(page, '#fills', /Dead cells/);
    await shows(page, '#moves', /^Nothing/);
    await lookUp(page, HOSTILE);
    await shows(page, '#found', /production-2 alive/);
    assert.doesNotMatch(await textOf(page, 'body'), JARGON);
    await assertNothingIsCut(page, 'ring');

    await nodes[2].kill();
    await shows(page, '#health', /production-2 is dead/);
    await shows(page, '#found', /production-2 dead no answer/);
    await nodes[1].kill();
    await shows(page, '#health', /100% of all keys cannot be written/);
    await showsAllAdvice(page, nodes[0]);
    await assertNothingIsCut(page, 'ring-outage');
    await nodes[0].kill();
    await shows(page, '#health', /^This node does not answer/);
  });
});
