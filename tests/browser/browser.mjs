// Opens pages in Chromium, and reads them as a person does. A page that throws, breaks its content security policy or
// loads anything from elsewhere fails its test.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after } from 'node:test';

import { chromium } from 'playwright-core';

import { DEADLINE_MS, eventually } from './eventually.mjs';

const WIDTHS = [1280, 400, 1024, 768];
const PICTURED_WIDTHS = [1280, 400];

const args = ['--disable-gpu', '--disable-quic'];
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
after(() => browser.close());

export async function open(test, url) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  const faults = new Set();
  page.setDefaultTimeout(DEADLINE_MS);
  page.on('pageerror', error => faults.add(error.stack));
  page.on('console', message => {
    // Refused tokens and dead nodes are logged so.
    if (message.type() === 'error' && !message.text().startsWith('Failed to load')) faults.add(message.text());
  });
  page.on('request', request => {
    if (!request.url().startsWith(url)) faults.add(`it loads ${request.url()}`);
  });
  test.after(async () => {
    await page.close();
    assert.deepEqual([...faults], []);
  });
  await page.goto(url);
  return page;
}

/** The visible text of an element, with single spaces. */
export const textOf = async (page, selector) => (await page.innerText(selector)).replace(/\s+/g, ' ').trim();

/** Waits until an element shows a pattern, and returns its text. */
export const shows = (page, selector, pattern) => eventually(async () => {
  const text = await textOf(page, selector);
  assert.match(text, pattern);
  return text;
});

const MICROSECONDS = { 'µs': 1, ms: 1e3, s: 1e6 };

/** The figures of the console's requests, by their names. Latencies are in microseconds. */
export async function figuresOf(page) {
  const read = figures => figures.map(figure => [...figure.children].map(part => part.textContent));
  const figures = await page.locator('#figures .figures > div').evaluateAll(read);
  return Object.fromEntries(figures.map(([value, name]) => {
    const [number, unit] = value.replaceAll(',', '').split(' ');
    return [name, parseFloat(number) * (MICROSECONDS[unit] ?? 1)];
  }));
}

/** Runs in the page: the texts that reach beyond the window, or beyond an element that hides or scrolls the rest. */
function findCutTexts() {
  const cut = [];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const text = texts.currentNode;
    const range = new Range();
    range.selectNode(text);
    const { left, right, width } = range.getBoundingClientRect();
    const exceeds = frame => left < frame.left - 1 || right > frame.right + 1;
    let isCut = exceeds({ left: 0, right: document.documentElement.clientWidth });
    for (let frame = text.parentElement; frame !== document.body; frame = frame.parentElement) {
      const isBounded = frame.matches('section, figure') || getComputedStyle(frame).overflowX !== 'visible';
      isCut ||= isBounded && exceeds(frame.getBoundingClientRect());
    }
    // The generator's tables may scroll to their further figures and short words.
    const mayScroll = text.parentElement.closest('.wide') && text.length <= 24;
    if (width > 0 && isCut && !mayScroll) cut.push(text.data);
  }
  return cut;
}

/** Asserts that no text is cut at any width. `name` is that of the page's screenshots. */
export async function assertNothingIsCut(page, name) {
  for (const width of WIDTHS) {
    await page.setViewportSize({ width, height: 800 });
    // The plots follow the width of the window with its next frame.
    await page.evaluate(() => new Promise(requestAnimationFrame));
    for (const colorScheme of process.env.SCREENSHOTS && PICTURED_WIDTHS.includes(width) ? ['dark', 'light'] : []) {
      await page.emulateMedia({ colorScheme });
      const path = join(process.env.SCREENSHOTS, `${name}-${width}-${colorScheme}.png`);
      await page.screenshot({ path, fullPage: true });
    }
    assert.deepEqual(await page.evaluate(findCutTexts), [], `texts are cut at ${width} pixels`);
    const sideways = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(sideways <= 0, `the page scrolls sideways at ${width} pixels`);
  }
  await page.setViewportSize({ width: WIDTHS[0], height: 800 });
}
