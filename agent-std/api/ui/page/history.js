// The history of a node or service: its availability, its problems, restarts and OTA updates.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { brief, firstRows, none, section, short, status, table } from '../parts.js';
import { exact, moment, say, span } from '../text.js';

/** @typedef {import('../main.js').View} View */

/** The longest time that the servers store, and the maximum number of entries on a page. */
const [SINCE, LIMIT] = ['30d', 200];
/** Number of entries that are shown at first. */
const FIRST = 10;
/** The parts of a period: the field of the response, and the class. */
const PARTS = [['Up', 'done'], ['Down', 'broken'], ['Planned', 'planned'], ['Unknown', 'waits']];

/** Reads a history. A failure is returned, because the rest of the page is useful without it. @param {View} view @param {{node: string} | {service: string}} of */
export const readHistory = (view, of) =>
  view.read('health/history', { ...of, since: SINCE, limit: LIMIT, stale: '1' }, { missing: true }).catch((error) => {
    if (error instanceof Failure) return error;
    throw error;
  });

/** Whether the servers store such a history. @param {any} found by `readHistory` */
export const isKept = (found) => !(found instanceof Failure && found.status === 501);

/** @param {any} found by `readHistory` @param {View} view */
export const historySection = (found, view) => isKept(found) && section('history', 'History', content(found, view), { open: true });

/** The history of a node or service that is not in the catalog, if it has one. @param {any} found by `readHistory` @param {View} view */
export const formerHistory = (found, view) => found && !(found instanceof Failure) && historySection(found, view);

/** @param {any} found @param {View} view */
function content(found, view) {
  if (found instanceof Failure) return h('p', { class: 'notice' }, say.historyFailed, ' ', h('code', null, found.message));
  if (!found) return h('p', { class: 'dim' }, say.noHistoryYet);
  const key = (/** @type {any} */ one) => [one.Start, one.Type, one.Kind, one.Node, one.Check, one.Status].join(' ');
  return [
    h('ul', { class: 'availability', 'aria-label': 'Availability' }, found.Availability.map(availability)),
    found.Hidden && h('p', { class: 'notice' }, say.partial),
    found.Entries.length
      ? firstRows(found.Entries, 'entries', view, (rows) => table('History', ['Event', 'Start', 'Duration', 'Cause'], rows, key, (one) => entry(one, key(one), found, view), { class: 'rows history' }), FIRST)
      : h('p', { class: 'dim' }, say.noEvents),
    h('p', { class: 'dim note' }, found.More ? say.moreHistory(found.Entries.length) : say.completeSince(exact(found.CompleteSince))),
  ];
}

/** One period. Its figure only counts the time that is known. @param {any} period */
function availability(period) {
  const { Days: days, Up: up, Down: down, Planned: planned, Unknown: unknown } = period;
  const all = up + down + planned + unknown;
  // Rounding up could hide an outage.
  const percent = up + down > 0 ? `${Math.floor((up * 10_000) / (up + down)) / 100} %` : 'unknown';
  let end = 0;
  return h(
    'li',
    { class: 'card', key: `${days}` },
    h('span', { class: 'help' }, say.period(days)),
    h('strong', { class: 'big' }, percent),
    up + down > 0 && unknown > 0 && h('span', { class: 'dim' }, ' ', say.ofKnown),
    h('svg', { class: 'progress', viewBox: '0 0 1000 1', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, PARTS.filter(([field]) => period[field]).map(([field, name]) => {
      const width = (period[field] / all) * 1000;
      return h('rect', { key: name, class: name, x: (end += width) - width, width, height: 1 });
    })),
    h('ul', { class: 'legend' }, PARTS.filter(([field]) => period[field]).map(([field, name]) => h('li', { key: name, class: name }, `${say.parts[field]} ${lasting(period[field])}`))),
  );
}

/** @param {number} milliseconds */
const lasting = (milliseconds) => (milliseconds < 1000 ? '< 1 s' : span(milliseconds));

/** The cells of an entry. @param {any} one @param {string} key @param {any} found its history @param {View} view */
function entry(one, key, found, view) {
  const now = view.now();
  const link = (/** @type {string} */ kind, /** @type {string} */ name) => h('a', { href: view.link([view.dc, kind, name]) }, short(name));
  const place = found.Service ? one.Node && [' on ', link('nodes', one.Node)] : one.Service && [' of ', link('services', one.Service)];
  return [
    [['unknown', 'removed'].includes(one.Type) ? h('span', { class: 'status dim' }, h('span', { 'aria-hidden': 'true' }, '○'), ' ', short(one.Name)) : [status(one.Status, short(one.Name)), h('span', { class: 'hidden' }, ` (${one.Status})`)], place && h('span', { class: 'dim' }, place)],
    h('time', { datetime: new Date(one.Start).toISOString(), title: exact(one.Start) }, moment(one.Start, now)),
    one.End === one.Start ? none() : h('span', { class: 'fixed' }, one.End ? lasting(one.End - one.Start) : say.soFar(lasting(now - one.Start))),
    one.Cause ? brief(view, key, one.Cause) : none(),
  ];
}
