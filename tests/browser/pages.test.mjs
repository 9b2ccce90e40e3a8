// The pages that annulus-load writes with --html.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';

import { assertNothingIsCut, open, textOf } from './browser.mjs';
import { eventually } from './eventually.mjs';
import { newFolder, program, secretFile, startNode } from './nodes.mjs';

const CLIENT_NAME = 'nightly-report-of-the-<billing>-service-in-the-second-region';
const LONG_SCRIPT = 'for i = 1, 2e6 do end return redis.call("DEL", KEYS[1])';
const LOAD = ['--keys', '1', '--connections', '2', '--rate', '200', '--reply-timeout', '60s'];

/** Runs the generator, and opens its page. */
async function pageOf(t, ...options) {
  const path = join(newFolder(), 'page.html');
  const generator = spawn(program('annulus-load'), [...LOAD, ...options, '--html', path], { stdio: 'pipe' });
  let said = '';
  [generator.stdout, generator.stderr].forEach(stream => stream.on('data', text => said += text));
  await once(generator, 'close');
  assert.ok(existsSync(path), `there is no page: ${said}`);
  return open(t, pathToFileURL(path).href);
}

describe('the page of', { concurrency: true }, () => {
  test('--explain has the whole cause of slow requests, wrapped', async t => {
    const node = await startNode(t);
    const client = await node.client({ connectionName: CLIENT_NAME });
    let isMeasuring = true;
    const scripts = (async () => {
      while (isMeasuring) await client.eval(LONG_SCRIPT, 1, 'key:000000000000');
    })();
    const cause = /EVAL on "key:000000000000" from 127\.0\.0\.1:\d+ named "nightly.*region"/;
    // On a busy machine, a run can have other causes.
    const page = await eventually(async () => {
      const page = await pageOf(t, '--target', node.address, '--duration', '2s', '--explain', '--allow-data-loss');
      assert.match(await textOf(page, 'table:has(th:text-is("cause"))'), cause);
      return page;
    }).finally(() => isMeasuring = false);
    await scripts;
    await assertNothingIsCut(page, 'explain');
  });

  test('--against can be read at any width', async t => {
    const [a, b] = await Promise.all([startNode(t), startNode(t)]);
    const page = await pageOf(t, '--target', a.address, '--against', b.address, '--duration', '1s', '--preload');
    assert.match(await textOf(page, 'body'), /A against B/);
    await assertNothingIsCut(page, 'against');
  });

  test('--against has the error of B under B', async t => {
    const [a, b] = await Promise.all([startNode(t), startNode(t, '--password-file', secretFile('only B has one'))]);
    const page = await pageOf(t, '--target', a.address, '--against', b.address, '--duration', '1s');
    await assertNothingIsCut(page, 'against-refused');
    const errors = (await page.locator('.verdict').allInnerTexts()).filter(text => /NOAUTH|password/i.test(text));
    assert.ok(errors.some(text => text.startsWith('B')), `B has no error: ${errors}`);
    assert.deepEqual(errors.filter(text => text.startsWith('A')), []);
  });
});
