// Writes numbers, times and lists for people.

export const whole = number => Math.round(number).toLocaleString('en');

export const compact = number => number.toLocaleString('en', { notation: 'compact', maximumSignificantDigits: 3 });

/** A number of events a second. A rate that is not zero never reads as zero. */
export function rate(number) {
  if (number === 0 || number >= 10) return whole(number);
  return number < 0.1 ? '< 0.1' : number.toFixed(1);
}

/** A share that is neither nothing nor all never reads as 0% or 100%. */
export function percent(share) {
  if (share > 0 && share < 0.005) return '< 1%';
  // A sum of shares may miss 1 by its rounding.
  return share >= 0.995 && share < 1 - 1e-9 ? '> 99%' : `${Math.round(share * 100)}%`;
}

function scaled(number, base, units) {
  let place = 0;
  while (Math.round(number) >= base && place < units.length - 1) {
    number /= base;
    place += 1;
  }
  return `${number < 100 ? Number(number.toPrecision(2)) : Math.round(number)} ${units[place]}`;
}

export const bytes = number => scaled(number, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB']);

/** A latency in microseconds, which is null if no request has one. */
export const latency = us => us === null ? '–' : scaled(us, 1000, ['µs', 'ms', 's']);

export const counted = (count, noun) => `${whole(count)} ${noun}${Math.round(count) === 1 ? '' : 's'}`;

/** A longer time, roughly. */
export function span(ms) {
  const seconds = Math.max(0, ms) / 1000;
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** The time of an event, with its date unless it is recent. */
export function moment(atMs, nowMs) {
  const isRecent = nowMs - atMs < 12 * 3600 * 1000;
  const style = isRecent ? { timeStyle: 'medium' } : { dateStyle: 'short', timeStyle: 'short' };
  return new Date(atMs).toLocaleString([], style);
}

export const list = names => new Intl.ListFormat('en-GB').format(names);

export const capitalized = text => text.charAt(0).toUpperCase() + text.slice(1);
