// The verdict at the top of the page: each problem with its advice, or why the node's state is not known.

import { html, show } from './dom.js';
import { capitalized } from './format.js';
import { note, paragraph, sentence } from './widgets.js';

const TONES = { warning: 'warn', critical: 'bad' };

const SILENT_WORKER = {
  severity: 'critical',
  summary: 'A worker of this node does not answer',
  advice: 'The requests of its clients wait, and this page cannot count any until it goes on.',
};

function goodNews({ layout, cluster }) {
  switch (layout) {
    case 'mirror': return `${cluster.mirror.primary} is the primary, and every node has all keys.`;
    case 'ring': return 'All nodes are alive, and every key has a quorum of its replicas.';
    default: return 'This standalone node serves requests.';
  }
}

export function showHealth(state) {
  const problems = [...state.answers ? [] : [SILENT_WORKER], ...state.health.problems];
  document.title = `${problems[0]?.summary ?? 'Healthy'} – ${state.cluster?.reported_by ?? 'Annulus'}`;
  if (problems.length === 0) {
    show('health', html('h1', { class: 'good' }, 'Healthy'), note(goodNews(state)));
    return;
  }
  show('health', problems.map(({ severity, summary, advice }, place) => [
    html(place === 0 ? 'h1' : 'h2', { class: TONES[severity] }, summary),
    paragraph(sentence(advice)),
  ]));
}

export function showFailure(what, advice, tone = 'bad') {
  document.title = what;
  show('health', html('h1', { class: tone }, what), paragraph(sentence(capitalized(advice))));
}
