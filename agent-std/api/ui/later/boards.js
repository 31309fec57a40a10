// The list of boards with Lictor's firmware, and their last reports.

import { h } from '../dom.js';
import { kindOf, named, readings, release, restarts, update } from '../kinds.js';
import { labelled, nodeStatus, none, short, since } from '../parts.js';
import { empty } from '../states.js';
import { number, say } from '../text.js';
import { listing, searchChip } from '../page/lists.js';
import crashes from './crashes.js';

/** The agent counts boards by these fields, in this order. Each has its label. */
const GROUPS = [['board', 'Model'], ['firmware', 'Firmware'], ['reset', 'Last restart']];
/** Maximum number of buttons per field. */
const MOST = 8;
/** Milliseconds between two reads of the crashes. */
const CRASHES_INTERVAL = 20_000;

/** @param {import('../main.js').View} view */
export default function boards(view) {
  const above = (/** @type {any} */ data, /** @type {(text: string) => void} */ search) =>
    h('div', { class: 'tools groups', key: 'groups' }, GROUPS.map(([name, label], at) => {
      const all = Object.entries(data.Groups[at]).sort(([, a], [, b]) => b - a);
      return all.length > 0 && h('div', { class: 'chips', role: 'group', 'aria-label': label, key: name }, h('span', { class: 'dim' }, label), all.slice(0, MOST).map(([value, count]) =>
        searchChip(view, search, /\s/.test(value) ? `${name}:"${value}"` : `${name}:${value}`, [short(value), h('span', { class: 'dim' }, ` (${number(count)})`)])));
    }));
  const heads = /** @type {[string, string?][]} */ ([['Board', 'Name'], ['Status', 'Status'], ['Since'], ['Firmware'], ['Uptime'], ['Last restart'], ['Signal', 'Signal'], ['Traffic per hour']]);
  const list = listing(
    view,
    'boards',
    heads,
    (row, data) => {
      const { uptime, reset, signal } = readings(row.Report);
      const { sent, received } = row.Report;
      // An update that is about the running release names it.
      const state = !row.Failed && row.Update;
      const ota = [!(state && state.startsWith(`${row.Release} `)) && release(row.Release), state && update(state)].filter(Boolean);
      return [
        named(view, kindOf(data, row.Name) ?? 'board', row.Name, null, [[row.Board && short(row.Board), row.Room, row.Site].filter(Boolean).map((part, at) => [at > 0 && ' · ', part]), row.Remote && [(row.Board || row.Room || row.Site) && ', ', say.remoteFrom(row.Remote.Source)]]),
        [nodeStatus(row), row.Reason && !row.Problem && !row.Failed && !row.NeverJoined && h('span', { class: 'help' }, row.Reason)],
        since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
        labelled('firmware', (row.Firmware || ota.length) && [short(row.Firmware), ' ', h('span', { class: 'help' }, ota.map((part, at) => [at > 0 && ', ', part]))]),
        // A board that does not respond is not up, and has no signal.
        labelled('up', !row.Failed && uptime && [uptime, ' ', h('span', { class: 'help' }, restarts(row.Start))]),
        labelled('restart:', reset !== 'unknown' && reset),
        labelled('signal', !row.Failed && signal),
        sent && !row.Failed ? h('span', { class: 'dim' }, short(`${sent}B out, ${received}B in`)) : none(),
      ];
    },
    empty(view, say.noBoards, 'lictor device setup'),
    above,
  );
  // The list changes far more often, and the servers read the history of all boards for the crashes.
  const more = () => {
    if (!(Date.now() - view.local.lastCrashes?.at < CRASHES_INTERVAL / 2)) view.local.lastCrashes = { at: Date.now(), read: crashes(view) };
    return view.local.lastCrashes.read;
  };
  return { ...list, more, early: true, every: CRASHES_INTERVAL, draw: (/** @type {any} */ data, /** @type {any} */ drawCrashes) => [list.draw(data, undefined, view), drawCrashes?.()] };
}
