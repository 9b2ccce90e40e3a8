// This node itself: which one it is, and how much of its memory, connections and disk it uses.

import { html, show } from './dom.js';
import { bytes, percent, span, whole } from './format.js';
import { bar, note, row, strong } from './widgets.js';

export function showAbout({ cluster, own, address, version, counters }) {
  const role = cluster?.mirror && own?.role ? `, ${own.role},` : '';
  const uptime = counters ? `, up ${span(counters.uptime_seconds * 1000)}` : '';
  show('about',
    html('div', {}, strong(cluster?.reported_by ?? 'Standalone node'), `${role} at ${address}`),
    note(`Annulus ${version}${uptime}`));
}

/** The durability in a node's report, and the one that it is changing to. */
export const durabilityOf = ({ durability, durability_wanted: wanted }) =>
  durability === wanted ? durability : `${durability} → ${wanted}`;

const usageOf = ({ used_bytes: used, free_bytes: free }) => ({ used, max: used + free });

/** What can fill up. `kind` begins the names of its problems in the verdict. */
function resourcesOf({ memory_bytes: memory, dead_bytes: dead, connections, disk }, layout) {
  return [
    { name: 'Memory', kind: 'memory', format: bytes, ...memory },
    layout === 'ring' && { name: 'Dead cells of removed keys', kind: 'dead_cells', format: bytes, ...dead },
    { name: 'Connections', kind: 'connections', format: whole, ...connections },
    disk && { name: 'Disk', kind: 'disk', format: bytes, ...usageOf(disk) },
  ].filter(Boolean);
}

export function showFills({ own, report = own?.report, layout, health, counters }) {
  if (!report) {
    show('fills', note('This node has not reported its state.'));
    return;
  }
  const has = name => health.problems.some(it => it.problem === name && (!own || it.nodes.includes(own.name)));
  const toneOf = kind => {
    if (has(`${kind}_full`)) return 'bad';
    return has(`${kind}_near_limit`) ? 'warn' : 'moving';
  };
  const fill = ({ name, kind, format, used, max }) => max
    ? [row(name, `${format(used)} of ${format(max)}, ${percent(used / max)}`), bar(used / max, toneOf(kind))]
    : [row(name, `${format(used)}, no limit`), bar(0)];
  const { transaction_locks: locks, transaction_records: records } = counters ?? {};
  show('fills',
    resourcesOf(report, layout).map(fill),
    row('Keys', whole(report.keys)),
    row('Durability', durabilityOf(report)),
    locks > 0 && row('Keys that transactions have locked', whole(locks)),
    records > 0 && row('Records of transactions', whole(records)));
}
