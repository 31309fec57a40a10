// Timelines, the availability, and the entries of the history: problems, restarts and OTA updates.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { brief, firstRows, none, section, short, status, table } from '../parts.js';
import { exact, moment, say, span } from '../text.js';

/** @typedef {import('../main.js').View} View */

/** The longest time that the servers store, and the maximum number of entries on a page. */
const [SINCE, LIMIT] = ['30d', 200];
/** Number of entries that are shown at first. */
const FIRST = 10;
/** Milliseconds in which a server restarts. */
const RESTART = 10_000;
/** The parts of a period: the field of the response, and the class. */
const PARTS = [['Up', 'done'], ['Down', 'broken'], ['Planned', 'planned'], ['Unknown', 'waits']];
/** The letters of a timeline, each with its class and its height. The height is for users who do not see the colours. @type {[string, string, number][]} */
const SLICES = [['d', 'broken', 16], ['w', 'troubled', 13], ['m', 'planned', 6], ['?', 'waits', 3], ['u', 'done', 10]];
/** The room between two bars of a timeline, as a part of one letter's width. */
const GAP = 0.25;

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

/** Whether an entry is only the gap of a server's restart, as after each new setting. Only the page History lists those. @param {any} one */
const isShortGap = (one) => one.Type === 'unknown' && one.End > 0 && one.End - one.Start < RESTART;

/** @param {any} found @param {View} view */
function content(found, view) {
  if (found instanceof Failure) return h('p', { class: 'notice' }, say.historyFailed, ' ', h('code', null, found.message));
  if (!found) return h('p', { class: 'dim' }, say.noHistoryYet);
  return [
    h('ul', { class: 'availability', 'aria-label': 'Availability' }, found.Availability.map((/** @type {any} */ period, /** @type {number} */ at) => availability(period, found.Timelines?.[at]))),
    entries({ ...found, Entries: found.Entries.filter((/** @type {any} */ one) => !isShortGap(one)) }, view, say.noEvents, FIRST),
    h('p', null, h('a', { href: view.link([view.dc, 'history'], { ...(found.Node ? { node: found.Node } : { service: found.Service }), since: SINCE }) }, say.wholeHistory)),
  ];
}

/** The entries of a history, and what may be missing. @param {any} found @param {View} view @param {string} instead if it has none @param {number} [first] number of rows that are shown at first */
export function entries(found, view, instead, first) {
  const key = (/** @type {any} */ one) => [one.Start, one.Type, one.Kind, one.Node, one.Service, one.Check, one.Status].join(' ');
  return [
    found.Hidden && h('p', { class: 'notice' }, say.partial),
    found.Entries.length
      ? firstRows(found.Entries, 'entries', view, (rows) => table('History', ['Event', 'Start', 'Duration', 'Cause'], rows, key, (one) => entry(one, key(one), found, view), { class: 'rows history' }), first)
      : h('p', { class: 'dim' }, instead),
    h('p', { class: 'dim note' }, found.More ? say.moreHistory(found.Entries.length) : say.completeSince(exact(found.CompleteSince))),
  ];
}

/** A timeline, the oldest letter first. Each letter for “up” is a tick, and any other unbroken state is one bar. @param {string} letters @param {number} days */
function timeline(letters, days) {
  const present = SLICES.filter(([letter]) => letters.includes(letter));
  const label = `${say.days(days)} in ${letters.length} steps: ${present.map(([letter]) => `${letters.split(letter).length - 1} ${say.slices[letter]}`).join(', ')}`;
  const bars = (/** @type {string} */ letter, /** @type {number} */ height) => {
    const runs = letters.matchAll(letter === 'u' ? /u/g : new RegExp(`[${letter}]+`, 'g'));
    return [...runs].map((run) => `M${run.index} 16h${run[0].length - GAP}v-${height}H${run.index}z`).join('');
  };
  return h('span', { class: 'timeline', role: 'img', title: label, 'aria-label': label }, h('svg', { viewBox: `0 0 ${letters.length} 16`, preserveAspectRatio: 'none' }, present.map(([letter, name, height]) => h('path', { key: name, class: name, d: bars(letter, height) }))));
}

/** The figure of a period. It only counts the time that is known, and rounding up could hide an outage. @param {any} period */
const percent = ({ Up: up, Down: down }) => (up + down > 0 ? `${Math.floor((up * 10_000) / (up + down)) / 100} %` : 'unknown');

/** The timeline and the availability in a row of a list. @param {any} row */
export const trend = ({ Timeline: letters, Availability: period }) => (period ? h('span', { class: 'trend' }, timeline(letters, period.Days), h('span', { class: period.Down ? undefined : 'dim' }, percent(period))) : h('span', { class: 'dim' }, 'unknown'));

/** One period. Servers before 0.3 send no timeline. @param {any} period @param {string | undefined} letters */
function availability(period, letters) {
  const { Days: days, Up: up, Down: down, Unknown: unknown } = period;
  return h(
    'li',
    { class: 'card', key: `${days}` },
    h('span', { class: 'help' }, `Availability, ${say.days(days)}`),
    h('strong', { class: 'big' }, percent(period)),
    up + down > 0 && unknown > 0 && h('span', { class: 'dim' }, ' ', say.ofKnown),
    letters && [timeline(letters, days), h('div', { class: 'ends', 'aria-hidden': 'true' }, h('span', null, `${say.days(days)} ago`), h('span', null, 'now'))],
    h('ul', { class: 'legend' }, PARTS.filter(([field]) => period[field]).map(([field, name]) => h('li', { key: name, class: name }, `${say.parts[field]} ${lasting(period[field])}`))),
  );
}

/** @param {number} milliseconds */
const lasting = (milliseconds) => (milliseconds < 1000 ? '< 1 s' : span(milliseconds));

/** The cells of an entry. @param {any} one @param {string} key @param {any} found its history @param {View} view */
function entry(one, key, found, view) {
  const now = view.now();
  const link = (/** @type {string} */ kind, /** @type {string} */ name) => h('a', { href: view.link([view.dc, kind, name]) }, short(name));
  const place = [!found.Service && one.Service && [' of ', link('services', one.Service)], !found.Node && one.Node && [' on ', link('nodes', one.Node)]];
  return [
    [['unknown', 'removed'].includes(one.Type) ? h('span', { class: 'status dim' }, h('span', { 'aria-hidden': 'true' }, '○'), ' ', short(one.Name)) : [status(one.Status, short(one.Name)), h('span', { class: 'hidden' }, ` (${one.Status})`)], h('span', { class: 'dim' }, place)],
    h('time', { datetime: new Date(one.Start).toISOString(), title: exact(one.Start) }, moment(one.Start, now)),
    one.End === one.Start ? none() : h('span', { class: 'fixed' }, one.End ? lasting(one.End - one.Start) : say.soFar(lasting(now - one.Start))),
    one.Cause ? brief(view, key, one.Cause, one.Type === 'problem' && !['check', 'maintenance'].includes(one.Kind)) : none(),
  ];
}
