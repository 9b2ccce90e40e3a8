// The console's dialog for a token: it says why it refuses one, and keeps only what the node has accepted.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { describe, test } from 'node:test';

import { assertNothingIsCut, open, shows, textOf } from './browser.mjs';
import { secretFile, startNode } from './nodes.mjs';

const METRICS_TOKEN = 'for metrics';
const CONSOLE_TOKEN = 'für die Konsole €';

async function guardedConsole(t) {
  const tokenFile = secretFile(CONSOLE_TOKEN);
  const node = await startNode(t, '--http-token-file', secretFile(METRICS_TOKEN), '--console-token-file', tokenFile);
  await (await node.client()).set('large-key', 'v'.repeat(2000));
  return { node, tokenFile, page: await open(t, node.url) };
}

async function enter(page, token) {
  await page.fill('#token', token);
  await page.press('#token', 'Enter');
}

describe('the dialog for a token', { concurrency: true }, () => {
  test('refuses a wrong token with a message, also after a reload, and ignores spaces', async t => {
    const { page } = await guardedConsole(t);
    for (const [token, message] of [
      ['wrong', /not a token of this node/],
      ['   ', /^Enter the token/],
      ['bell\u0007', /not a token of this node/],
      [`“${METRICS_TOKEN}”`, /not a token of this node.*without the quotes/],
    ]) {
      await enter(page, token);
      await shows(page, '#refusal', message);
    }
    await assertNothingIsCut(page, 'token');
    await page.reload();
    await page.waitForSelector('#token');
    assert.match(await textOf(page, '#health'), /^This node asks for a token/);
    assert.equal(await textOf(page, '#refusal'), '');

    await enter(page, ` \t${CONSOLE_TOKEN}\u00a0 `);
    await shows(page, '#culprits', /large-key/);
    await page.reload();
    await shows(page, '#culprits', /large-key/);
  });

  test('can be closed, and keeps the token for metrics until it gets the one for keys', async t => {
    const { page } = await guardedConsole(t);
    await page.waitForSelector('#token');
    await page.keyboard.press('Escape');
    await page.click('#sign-in');
    await enter(page, METRICS_TOKEN);
    await page.click('#unlock');
    await enter(page, METRICS_TOKEN);
    await shows(page, '#refusal', /shows no keys/);
    await enter(page, 'wrong');
    await shows(page, '#refusal', /not a token of this node/);
    await page.keyboard.press('Escape');
    await page.reload();
    await shows(page, '#culprits', /Only the console token shows keys/);

    await page.click('#unlock');
    await enter(page, CONSOLE_TOKEN);
    await shows(page, '#culprits', /large-key/);
  });

  test('says that a token was replaced, or could not be checked', async t => {
    const { node, tokenFile, page } = await guardedConsole(t);
    await enter(page, CONSOLE_TOKEN);
    await shows(page, '#culprits', /large-key/);
    writeFileSync(tokenFile, 'renewed');
    node.signal('SIGHUP');
    await shows(page, '#refusal', /no longer accepts/);
    await node.kill();
    await enter(page, 'renewed');
    await shows(page, '#refusal', /does not answer, so the token was not checked/);
  });
});
