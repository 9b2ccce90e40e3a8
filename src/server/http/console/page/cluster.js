// The cluster as this node sees it: its nodes, its primary or leader, the keys that move, and what has happened.

import { html, show } from './dom.js';
import { bytes, list, moment, percent, span, whole } from './format.js';
import { durabilityOf } from './node.js';
import { ring } from './ring.js';
import { bar, code, condition, conditionOf, note, paragraph, row, strong, table } from './widgets.js';

/** So many updates give the speed of a node that receives keys. */
const PROGRESS_POINTS_MAX = 30;

const STANDINGS = { whole: 'all keys', witness: 'being copied', forgetful: 'recovering writes' };

const NAME_COLUMNS = [
  { head: 'Name', cell: node => [strong(node.name), ' ', html('span', { class: 'soft' }, node.clients)] },
  { head: 'State', cell: condition },
];

const MIRROR_COLUMNS = [
  { head: 'Role', cell: node => node.role },
  { head: 'Has', cell: node => STANDINGS[node.member?.standing] ?? '–' },
  { head: 'Behind by', isNumber: true, cell: node => node.lag_ms === null ? '–' : `${whole(node.lag_ms)} ms` },
];

const RING_COLUMNS = [
  { head: 'Zone', cell: node => node.zone },
  { head: 'Share of keys', isNumber: true, cell: node => percent(node.held) },
];

function diskOf({ disk }) {
  if (!disk) return '–';
  return disk.full ? html('span', { class: 'bad' }, 'full') : bytes(disk.used_bytes);
}

/** These columns are empty for a node that has not reported. */
const REPORT_COLUMNS = [
  { head: 'Keys', isNumber: true, cell: report => whole(report.keys) },
  { head: 'Memory', isNumber: true, cell: report => bytes(report.memory_bytes.used) },
  { head: 'Disk', isNumber: true, cell: diskOf },
  { head: 'Durability', cell: durabilityOf },
  { head: 'Release', cell: report => report.release },
].map(column => ({ ...column, cell: node => node.report ? column.cell(node.report) : '–' }));

function nodesOf({ cluster, shares }) {
  const nodes = cluster.nodes.map((node, place) => ({ ...node, held: shares?.[place].held ?? 0 }));
  return table([...NAME_COLUMNS, ...cluster.mirror ? MIRROR_COLUMNS : RING_COLUMNS, ...REPORT_COLUMNS], nodes);
}

/** The latest progress of each node that receives keys. */
const progress = new Map();

/** A bar for each node that receives keys, with an estimate of the time that it still needs. */
function receiversOf({ cluster, received_permille: received, at_ms: nowMs }) {
  return cluster.nodes.flatMap(({ name, topology_state: state }) => {
    const recovers = state === 'recovering';
    if (!recovers && state !== 'joining' && !cluster.rebalance?.pending.includes(name)) {
      progress.delete(name);
      return [];
    }
    const waits = cluster.paused && !recovers;
    const share = (received?.[name] ?? 0) / 1000;
    const known = progress.get(name) ?? [];
    // A node that has less than before has begun again.
    const earlier = share < known.at(-1)?.share ? [] : known;
    const points = [...earlier, { nowMs, share }].slice(-PROGRESS_POINTS_MAX);
    progress.set(name, points);
    const perMs = (share - points[0].share) / (nowMs - points[0].nowMs);
    const left = !waits && perMs > 0 ? `, about ${span((1 - share) / perMs)} left` : '';
    const activity = waits ? 'waits for keys' : 'receives keys';
    return [row([strong(name), ` ${recovers ? 'recovers its data' : activity}`], percent(share) + left), bar(share)];
  });
}

function primaryOf(state) {
  const { cluster: { mirror, nodes }, own, isFollower } = state;
  const primary = nodes.find(node => node.name === mirror.primary);
  const isAlive = primary && conditionOf(primary) === 'alive';
  const lacking = nodes.filter(({ member }) => member && member.standing !== 'whole');
  return [
    html('p', { class: `large ${isAlive ? '' : 'bad'}` }, mirror.primary ?? 'No node'),
    note(`${primary && !isAlive ? 'was last known as' : 'is'} the primary in term ${mirror.term}.`,
      isAlive && isFollower && own && ` ${own.name} passes the requests of its clients on to it.`),
    lacking.map(({ name }) => paragraph(strong(name), ' does not have all keys yet.')),
    mirror.leaving.map(name => paragraph(strong(name), ' is leaving.')),
    receiversOf(state),
  ];
}

function leaderOf({ cluster, clock_offset_ms: offsetMs }) {
  const voters = cluster.nodes.filter(node => node.votes).map(node => node.name);
  const since = ` has led the cluster for ${span(cluster.leader_known_for_ms)}, in term ${cluster.term}.`;
  const clock = `${whole(Math.abs(offsetMs))} ms ${offsetMs < 0 ? 'behind' : 'ahead of'}`;
  return [
    cluster.leader ? paragraph(strong(cluster.leader), since) : html('p', { class: 'bad' }, 'No node leads.'),
    note(`Voters: ${list(voters)}. This machine's clock is ${clock} the cluster's time.`),
  ];
}

function movesOf(state) {
  const { paused, rebalance } = state.cluster;
  const lines = receiversOf(state);
  if (paused) {
    lines.unshift(html('p', { class: 'warn' }, 'Rebalances are paused. To continue: ', code('annulus cluster resume')));
  }
  if (rebalance) {
    const { since, pending, cancel_with: cancel } = rebalance;
    lines.push(paragraph(`Keys ${paused ? 'wait to move' : 'move'} to new owners since epoch ${since}. That ends when `,
      strong(list(pending)), ` ${pending.length > 1 ? 'have' : 'has'} received all keys.`));
    lines.push(cancel && note('To cancel: ', code(cancel)));
  }
  return lines.length > 0 ? lines : note('Nothing: there is no rebalance and no recovery.');
}

/** What the node remembers, the latest first. */
function eventsOf({ events, counters, at_ms: nowMs }) {
  const entry = (when, text, tone) => [html('dt', { class: 'soft' }, when), html('dd', { class: tone }, text)];
  return [
    events.map(({ at_ms: atMs, text, tone }) => entry(moment(atMs, nowMs), text, tone)),
    counters && entry(`${span(counters.uptime_seconds * 1000)} ago`, 'This node started.', 'soft'),
  ];
}

export function showCluster(state) {
  if (state.layout === 'standalone') return;
  show('nodes', nodesOf(state));
  show('events', eventsOf(state));
  if (state.layout === 'mirror') {
    show('primary', primaryOf(state));
  } else {
    show('ring', ring(state));
    show('leader', leaderOf(state));
    show('moves', movesOf(state));
  }
}
