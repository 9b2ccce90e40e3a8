// The requests of the last seconds: their rate and latency, the plots of both, and the slow commands.

import { byId, html, show } from './dom.js';
import { compact, counted, latency, moment, percent, rate, whole } from './format.js';
import { linear, logarithmic, plot } from './plot.js';
import { code, entries, figure, note, row, strong, table } from './widgets.js';

const COMMANDS_SHOWN = 8;
const SLOW_ENTRIES_SHOWN = 5;

const LATENCY_SERIES = [
  { name: 'longest', kind: 'longest', field: 'max_us' },
  { name: 'p99', kind: 'p99', field: 'p99_us' },
  { name: 'median', kind: 'median', field: 'p50_us' },
];
const RATE_SERIES = [{ name: 'requests/s', kind: 'rate', field: 'requests_per_second' }];

/** Why the state has no figures of the last seconds, or null if it has them. */
export function whyUncounted({ answers, traffic }) {
  if (!answers) return note('Nothing can be counted while a worker does not answer.');
  return traffic ? null : note('Counting …');
}

export const windowOf = traffic => `the last ${whole(traffic.seconds)} s`;

function figuresOf({ traffic, layout, isFollower }) {
  const { seconds, requests, errors, hits, misses, proxied_requests: proxied } = traffic;
  const lookups = hits + misses;
  const isPrimary = layout === 'mirror' && !isFollower;
  return [
    html('div', { class: 'figures' },
      figure(rate(requests / seconds), 'requests/s'),
      figure(latency(traffic.latency.p50_us), 'median'),
      figure(latency(traffic.latency.p99_us), 'p99'),
      figure(latency(traffic.latency.max_us), 'longest'),
      figure(rate(errors / seconds), 'errors/s', errors > 0 ? 'warn' : ''),
      lookups > 0 && figure(percent(hits / lookups), 'keys found')),
    note(`In ${windowOf(traffic)}, from the arrival of a request at this node until its reply.`,
      errors > requests && ' Unknown and forbidden commands count only as errors.',
      isFollower && proxied > 0 && ` This node has passed ${percent(proxied / requests)} of them on to the primary.`,
      isPrimary && ' They include the requests that followers have passed on.'),
  ];
}

function commandsOf({ traffic }) {
  const rows = traffic.commands.map(({ name, level, latency: times }) =>
    ({ name: [strong(name.toUpperCase()), level && ` at ${level}`], ...times }));
  if (traffic.proxied_latency) {
    rows.push({ name: 'All that were passed on to the primary', ...traffic.proxied_latency });
  }
  if (rows.length === 0) return note(`No command was timed in ${windowOf(traffic)}.`);
  rows.sort((one, other) => other.p99_us - one.p99_us);
  const columns = [
    { head: `In ${windowOf(traffic)}`, cell: command => command.name },
    { head: 'per second', isNumber: true, cell: command => rate(command.count / traffic.seconds) },
    ...LATENCY_SERIES.toReversed().map(({ name, field }) =>
      ({ head: name, isNumber: true, cell: command => latency(command[field]) })),
  ];
  const others = rows.length - COMMANDS_SHOWN;
  return [
    table(columns, rows.slice(0, COMMANDS_SHOWN)),
    others > 0 && note(`${counted(others, 'other command')} had a lower p99.`),
  ];
}

function slowLogOf({ slow_log: log, at_ms: nowMs, isFollower }) {
  const entry = ({ command, duration_us: us, at_ms: atMs, client, client_name: name }) => [
    row(code(command.join(' ')), strong(latency(us))),
    note(`At ${moment(atMs, nowMs)}`, client && `, from ${client}`, name ? ` named ${name}` : null),
  ];
  return [
    log.length > 0 ? entries(log.slice(0, SLOW_ENTRIES_SHOWN).map(entry)) : note('The slow log is empty.'),
    isFollower && note("The commands that this node passes on are in the primary's slow log."),
  ];
}

export function showTraffic(state) {
  show('figures', whyUncounted(state) ?? figuresOf(state));
  show('commands', whyUncounted(state) ?? commandsOf(state));
  show('slow-log', state.answers ? slowLogOf(state) : whyUncounted(state));
}

export function showPlots({ timeline, at_ms: nowMs }) {
  const draw = (id, options) => show(id, plot({ width: byId(id).clientWidth, timeline, nowMs, ...options }));
  draw('latency-plot', { title: 'Latency', height: 200, series: LATENCY_SERIES, scale: logarithmic, format: latency });
  draw('rate-plot', { title: 'Requests a second', height: 84, series: RATE_SERIES, scale: linear, format: compact });
}
