// Starts the console, and draws all its parts from each state that the node sends.

import { showCluster } from './cluster.js';
import { follow, unlockKeys } from './connection.js';
import { byId } from './dom.js';
import { showFailure, showHealth } from './health.js';
import { showKeys, startLookup } from './keys.js';
import { showAbout, showFills } from './node.js';
import { showPlots, showTraffic } from './traffic.js';
import { showWaits } from './waits.js';

let latest = null;

function layoutOf({ cluster }) {
  if (!cluster) return 'standalone';
  return cluster.mirror ? 'mirror' : 'ring';
}

function draw(sent) {
  const { cluster } = sent;
  const own = cluster?.nodes.find(node => node.name === cluster.reported_by);
  const layout = layoutOf(sent);
  latest = { ...sent, layout, own, isFollower: layout === 'mirror' && own?.role !== 'primary' };
  document.body.classList.remove('stale');
  document.querySelector('main').hidden = false;
  for (const section of document.querySelectorAll('[data-layouts]')) {
    section.hidden = !section.dataset.layouts.split(' ').includes(layout);
  }
  for (const showPart of [showHealth, showAbout, showTraffic, showPlots, showWaits, showCluster, showFills, showKeys]) {
    showPart(latest);
  }
}

function fail(what, advice, tone) {
  document.body.classList.add('stale');
  showFailure(what, advice, tone);
}

byId('unlock').addEventListener('click', unlockKeys);
addEventListener('resize', () => latest && showPlots(latest));
startLookup();
follow(draw, fail);
