// Draws a ring: an arc for each node, as long as the share of the keys for which that node is preferred.

import { svg } from './dom.js';
import { counted, percent } from './format.js';
import { conditionOf, toneOf } from './widgets.js';

const RADIUS = 100;
const LABEL_RADIUS = 120;
/** The share of the circle that is left free at each end of an arc. */
const GAP = 0.0035;
/** A healthy node with a smaller share has no room for its label. */
const LABELLED_SHARE_MIN = 0.035;
const NAME_LENGTH_MAX = 9;

/** The point that lies this share of a circle behind its top. */
const pointAt = (share, radius) => [Math.sin(share * 2 * Math.PI) * radius, -Math.cos(share * 2 * Math.PI) * radius];

function arc(from, to, tone, title) {
  // One curve cannot be a whole circle.
  const curves = [(from + to) / 2, to].map(end => `A${RADIUS} ${RADIUS} 0 0 1 ${pointAt(end, RADIUS)}`);
  return svg('path', { d: `M${pointAt(from, RADIUS)}${curves.join('')}`, class: tone }, svg('title', {}, title));
}

function label(middle, name, detail) {
  const [x, y] = pointAt(middle, LABEL_RADIUS);
  const side = x > 0 ? 'start' : 'end';
  const place = { x, 'text-anchor': Math.abs(x) < 22 ? 'middle' : side };
  const top = Math.abs(y) > 80 ? y + Math.sign(y) * 12 : y;
  // The names of a cluster's nodes usually differ at their ends, and the table of nodes has them whole.
  const short = name.length > NAME_LENGTH_MAX ? `…${name.slice(1 - NAME_LENGTH_MAX)}` : name;
  return [svg('text', { ...place, y: top }, short), svg('text', { ...place, y: top + 15, class: 'soft' }, detail)];
}

export function ring({ cluster, shares }) {
  const owners = cluster.nodes
    .map((node, place) => ({ node, share: shares?.[place].preferred ?? 0 }))
    .filter(({ share }) => share > 0);
  const parts = owners.length > 0 ? [] : [arc(0, 1, 'moving', 'No node owns keys yet.')];
  let from = 0;
  for (const { node, share } of owners) {
    const gap = owners.length > 1 ? Math.min(GAP, share / 4) : 0;
    const condition = conditionOf(node);
    const title = `${node.name}: ${condition}, preferred for ${percent(share)} of all keys`;
    parts.push(arc(from + gap, from + share - gap, toneOf(node), title));
    if (share > LABELLED_SHARE_MIN || condition !== 'alive') {
      parts.push(label(from + share / 2, node.name, condition === 'alive' ? percent(share) : condition));
    }
    from += share;
  }
  const centred = (y, kind, text) => svg('text', { y, 'text-anchor': 'middle', class: kind }, text);
  return svg('svg', { viewBox: '-210 -150 420 304', role: 'img', 'aria-label': 'The shares of the nodes in the ring' },
    parts,
    centred(-4, 'large', `epoch ${cluster.epoch}`),
    centred(18, 'soft', `${counted(cluster.replicas, 'replica')} of each key`));
}
