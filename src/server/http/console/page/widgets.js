// The elements that several parts of the page are made of.

import { html, svg } from './dom.js';

export const paragraph = (...children) => html('p', {}, children);

export const note = (...children) => html('p', { class: 'soft' }, children);

export const strong = text => html('b', {}, text);

export const code = text => html('code', {}, text);

/** A sentence of the node, which has its commands between backticks. */
export const sentence = text => text.split('`').map((part, place) => place % 2 ? code(part) : part);

/** A text with a figure at its right. */
export const row = (left, right) => html('div', { class: 'row' }, html('span', {}, left), html('span', {}, right));

/** A list whose entries have several lines each. */
export const entries = all => html('ul', { class: 'entries' }, all.map(entry => html('li', {}, entry)));

export const figure = (value, name, tone = '') =>
  html('div', {}, html('div', { class: `large ${tone}` }, value), html('div', { class: 'soft' }, name));

export function bar(share, tone = 'moving') {
  const filled = svg('rect', { width: `${Math.min(share, 1) * 100}%`, height: '100%' });
  return svg('svg', { class: `bar ${tone}`, 'aria-hidden': true }, filled);
}

/** A table with a row for each item. Each column has a `head`, and a function that gives its `cell` for an item. */
export function table(columns, items) {
  const classOf = column => column.isNumber ? 'number' : '';
  const head = column => html('th', { class: classOf(column) }, column.head);
  const cell = (column, item) => html('td', { class: classOf(column), 'data-head': column.head }, column.cell(item));
  return html('table', {},
    html('thead', {}, html('tr', {}, columns.map(head))),
    html('tbody', {}, items.map(item => html('tr', {}, columns.map(column => cell(column, item))))));
}

/** What a node of a cluster does, in a word. */
export function conditionOf({ liveness, state, answers }) {
  if (liveness === 'dead' && ['active', 'unreachable'].includes(state)) return 'dead';
  if (state !== 'active') return state;
  return answers === false ? 'unreachable' : liveness;
}

const TONES = { alive: 'good', dead: 'bad', suspected: 'warn', unreachable: 'warn', stalled: 'warn', stuck: 'warn' };

export const toneOf = node => TONES[conditionOf(node)] ?? 'moving';

export const condition = node => html('span', { class: toneOf(node) }, conditionOf(node));
