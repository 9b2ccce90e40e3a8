// What requests have waited for in the last seconds, and the worst stalls with their causes.

import { show } from './dom.js';
import { capitalized, counted, latency, list, moment } from './format.js';
import { whyUncounted, windowOf } from './traffic.js';
import { bar, entries, note, row, strong } from './widgets.js';

const STALLS_SHOWN = 5;

const longestFirst = waits => waits.toSorted((one, other) => other.sum_us - one.sum_us);

function waitsOf({ traffic }) {
  // A blocking command waits because its client wants it to.
  const waits = longestFirst(traffic.waits.filter(wait => wait.reason !== 'blocked'));
  if (waits.length === 0) return note(`No request has had to wait in ${windowOf(traffic)}.`);
  const nodes = longestFirst(traffic.awaited_nodes ?? []).map(node => `${node.name} (${latency(node.sum_us)})`);
  const entry = ({ reason, title, explanation, count, sum_us: sumUs }) => [
    row(strong(title), [strong(latency(sumUs)), ' in all']),
    bar(sumUs / Math.max(1, waits[0].sum_us)),
    note(`${counted(count, 'wait')} of ${latency(sumUs / count)}${count > 1 ? ' on average' : ''}. ${explanation}`,
      reason === 'replicas' && nodes.length > 0 && ` The longer waits were for ${list(nodes)}.`),
  ];
  return [entries(waits.map(entry)), note(`These waits have ended in ${windowOf(traffic)}.`)];
}

function stallsOf({ stalls, at_ms: nowMs }) {
  if (stalls.length === 0) return note('None is recorded.');
  const entry = ({ cause, advice, duration_us: us, at_ms: atMs, waits, waited_us: waitedUs }) => {
    const effect = waits > 0
      ? `${counted(waits, 'request')} or ${waits > 1 ? 'pipelines' : 'pipeline'} waited ${latency(waitedUs)} in all.`
      : 'No other request is known to have waited.';
    return [
      row(strong(capitalized(cause)), strong(latency(us))),
      note(`At ${moment(atMs, nowMs)}. ${effect}`, advice && ` ${advice}`),
    ];
  };
  return entries(stalls.slice(0, STALLS_SHOWN).map(entry));
}

export function showWaits(state) {
  show('waits', whyUncounted(state) ?? waitsOf(state));
  show('stalls', stallsOf(state));
}
