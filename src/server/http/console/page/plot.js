// Draws figures over time as SVG, at the width that they are shown with, so that their labels keep their size.

import { html, svg } from './dom.js';
import { moment } from './format.js';

const MARGIN = { left: 58, right: 14, top: 10, bottom: 22 };

/** An axis that has a tick for each power of ten around the values. `place` is 0 at its bottom and 1 at its top. */
export function logarithmic(values) {
  const powers = (values.length > 0 ? values : [10, 1000]).map(Math.log10);
  const low = Math.floor(Math.min(...powers));
  const high = Math.max(low + 2, Math.ceil(Math.max(...powers)));
  return {
    ticks: Array.from({ length: high - low + 1 }, (_, step) => 10 ** (low + step)),
    place: value => (Math.log10(value) - low) / (high - low),
  };
}

/** An axis from 0 to a round number above the values. */
export function linear(values) {
  const greatest = Math.max(2, ...values);
  const power = 10 ** Math.floor(Math.log10(greatest));
  const top = [2, 4, 6, 8, 10].map(digit => digit * power).find(round => round >= greatest);
  return { ticks: [0, top / 2, top], place: value => value / top };
}

/** The seconds to show: a quarter or a half of the timeline while its points fit into that. */
function shownSeconds({ seconds, points }, nowMs) {
  const age = points.length > 0 ? (nowMs - points[0].at_ms) / 1000 : 0;
  return [seconds / 4, seconds / 2].find(part => age <= part) ?? seconds;
}

/** A line through the positions. It breaks at those that are null, and one that stands alone is a dot. */
function line(positions, kind) {
  const steps = positions.map((position, place) => position ? `${positions[place - 1] ? 'L' : 'M'}${position}` : '');
  const alone = positions.filter((position, place) => position && !positions[place - 1] && !positions[place + 1]);
  return svg('g', { class: kind },
    svg('path', { class: kind, d: steps.join('') }),
    alone.map(([cx, cy]) => svg('circle', { cx, cy, r: 2 })));
}

/**
 * A titled plot of a timeline. Each of the `series` has a `name`, a `kind` for its colour, and the `field` of the
 * points that it shows. `scale` makes the vertical axis from the values, and `format` writes one of them.
 */
export function plot({ title, width, height, timeline, nowMs, series, scale, format }) {
  const seconds = shownSeconds(timeline, nowMs);
  const points = timeline.points.filter(point => point.at_ms <= nowMs && nowMs - point.at_ms <= seconds * 1000);
  const axis = scale(points.flatMap(point => series.map(({ field }) => point[field])).filter(value => value !== null));
  const right = Math.max(MARGIN.left, width - MARGIN.right);
  const bottom = height - MARGIN.bottom;
  const xOf = atMs => Math.round(right - (nowMs - atMs) / (seconds * 1000) * (right - MARGIN.left));
  const yOf = value => Math.round(bottom - axis.place(value) * (bottom - MARGIN.top));

  const levels = axis.ticks.map(value => [
    svg('line', { x1: MARGIN.left, x2: right, y1: yOf(value), y2: yOf(value) }),
    svg('text', { x: MARGIN.left - 6, y: yOf(value) + 4, 'text-anchor': 'end' }, format(value)),
  ]);
  const times = [[seconds, 'start'], [seconds / 2, 'middle'], [0, 'end']].map(([ago, anchor]) =>
    svg('text', { x: xOf(nowMs - ago * 1000), y: height - 4, 'text-anchor': anchor }, ago ? `${ago} s ago` : 'now'));
  const lines = series.map(({ field, kind }) =>
    line(points.map(point => point[field] === null ? null : [xOf(point.at_ms), yOf(point[field])]), kind));
  const step = (right - MARGIN.left) / seconds;
  const tooltips = points.map(point => {
    const values = series.map(({ name, field }) => `${name} ${format(point[field])}`);
    const area = { x: xOf(point.at_ms) - step / 2, y: MARGIN.top, width: step, height: bottom - MARGIN.top };
    return svg('rect', area, svg('title', {}, `${moment(point.at_ms, nowMs)}: ${values.join(', ')}`));
  });

  const legend = series.length > 1 && series.map(({ name, kind }) => html('span', { class: kind }, name));
  return [
    html('div', { class: 'legend' }, html('h3', {}, title), legend),
    svg('svg', { class: 'plot', width, height, role: 'img', 'aria-label': title }, levels, times, lines, tooltips),
  ];
}
