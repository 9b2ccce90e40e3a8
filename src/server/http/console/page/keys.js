// The keys that stand out, and the search for one key on the nodes that store it.

import { NO_ANSWER, ask } from './connection.js';
import { byId, html, show } from './dom.js';
import { bytes, capitalized, counted, list, span, whole } from './format.js';
import { code, condition, conditionOf, note, paragraph, strong, table } from './widgets.js';

const DATABASES = 16;

const keyName = ({ database, name }) => code(database ? `db ${database}: ${name}` : name);

const LARGEST_COLUMNS = [
  { head: 'Largest', cell: it => keyName(it.key) },
  { head: 'Type', cell: it => it.type },
  { head: 'Size', isNumber: true, cell: it => bytes(it.bytes) },
];

const AWAITED_COLUMNS = [
  { head: 'Awaited', cell: it => keyName(it.key) },
  { head: 'Clients', isNumber: true, cell: it => whole(it.clients) },
];

function culpritsOf({ cluster, culprits = cluster.culprits, shows_keys: showsKeys }) {
  const { staying_lock: lock, largest_keys: largest, blocked_clients: blocked, awaited_keys: awaited } = culprits;
  const nodes = (cluster?.nodes ?? [])
    .filter(node => node.culprits?.blocked_clients > 0)
    .map(node => `${whole(node.culprits.blocked_clients)} on ${node.name}`);
  const noKeys = showsKeys ? 'No key has 1 KiB or more.' : 'Only the console token shows keys.';
  return [
    lock && html('p', { class: 'warn' }, keyName(lock.key), ` has been locked for ${span(lock.overdue_ms)} too long.`),
    largest.length > 0 ? table(LARGEST_COLUMNS, largest) : note(noKeys),
    blocked > 0
      ? paragraph(`${counted(blocked, 'client')} in blocking commands`, nodes.length > 0 && `: ${list(nodes)}`, '.')
      : note('No client waits in a blocking command.'),
    awaited.length > 0 && table(AWAITED_COLUMNS, awaited),
  ];
}

const describeValue = ({ type, bytes: size, locked }) =>
  `a ${locked ? 'locked ' : ''}${type ?? 'value'} of ${bytes(size)}`;

function describeCopy({ here, replicas, at_ms: nowMs }) {
  if (!here) {
    const other = replicas?.find(node => node.stores?.kind === 'value');
    return ['This node stores nothing of it.', other && ` ${other.node} stores ${describeValue(other.stores)}.`];
  }
  const age = span(nowMs - here.written_ms);
  if (here.kind === 'removed') return `It was removed ${age} ago.`;
  if (here.kind === 'expired') return `It has expired, and was last written ${age} ago.`;
  const expiry = here.expires_ms ? ` It expires in ${span(here.expires_ms - nowMs)}.` : '';
  return `This node stores ${describeValue(here)}, written ${age} ago.${expiry}`;
}

function storedBy({ answers, stores }) {
  if (!answers) return html('span', { class: 'warn' }, 'no answer');
  return stores ? [stores.kind !== 'value' && `${stores.kind}, `, code(stores.version)] : 'nothing';
}

const REPLICA_COLUMNS = [
  { head: 'Node', cell: replica => strong(replica.node) },
  { head: 'State', cell: condition },
  { head: 'Stored version', cell: storedBy },
];

function describeKey(found, layout) {
  const { here, replicas, token } = found;
  const proposer = replicas?.find(replica => replica.proposes);
  return [
    paragraph(describeCopy(found)),
    replicas ? table(REPLICA_COLUMNS, replicas) : here && note('Its version is ', code(here.version), '.'),
    layout === 'ring' && note('Its place on the ring is ', code(token), '.',
      proposer && ` ${proposer.node} proposes its changes.`),
  ];
}

/** The last search, and the layout and the conditions of the nodes in the last state. */
const last = { query: null, layout: null, conditions: null };

async function lookUp(query) {
  last.query = query;
  const answer = await ask(`key?${query}`);
  // A later search has begun meanwhile.
  if (query !== last.query) return;
  if (answer?.isOk) {
    show('found', describeKey(JSON.parse(answer.text), last.layout));
  } else {
    show('found', html('p', { class: 'bad' }, answer ? capitalized(answer.text) : `${NO_ANSWER}.`));
  }
}

export function startLookup() {
  show('database', Array.from({ length: DATABASES }, (_, number) => html('option', { value: number }, `db ${number}`)));
  byId('search').addEventListener('submit', event => {
    event.preventDefault();
    lookUp(`database=${byId('database').value}&key=${encodeURIComponent(byId('key').value.toWellFormed())}`);
  });
}

export function showKeys(state) {
  byId('unlock').hidden = state.shows_keys;
  byId('lookup').hidden = !state.shows_keys;
  show('culprits', culpritsOf(state));
  const conditions = state.cluster?.nodes.map(conditionOf).join();
  // The result of a search has the conditions of nodes, which must not contradict the table of nodes.
  if (last.query && conditions !== last.conditions) lookUp(last.query);
  last.conditions = conditions;
  last.layout = state.layout;
}
