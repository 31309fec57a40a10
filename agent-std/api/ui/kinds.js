// What differs between the kinds of nodes: their icons and names, the readings of boards and devices, and OTA rollouts.

import { h } from './dom.js';
import { short, since, status } from './parts.js';
import { counted, number, say, span } from './text.js';

/** @typedef {import('./main.js').View} View */

/** The name and the icon of each kind, in the order in which pages show them. @type {Record<string, [string, string]>} */
export const KINDS = {
  server: ['server', 'M3 4h18v6H3zM3 14h18v6H3zM7 7h.01M7 17h.01'],
  client: ['client', 'M3 4h18v12H3zM8 20h8M12 16v4'],
  board: ['board', 'M6 6h12v12H6zM10 10h4v4h-4zM9 2v4M15 2v4M9 18v4M15 18v4M2 9h4M2 15h4M18 9h4M18 15h4'],
  sleeping: ['sleeping device', 'M20 14.5A8.5 8.5 0 1 1 9.5 4A7 7 0 0 0 20 14.5z'],
  mqtt: ['MQTT device', 'M4 4a16 16 0 0 1 16 16M4 11a9 9 0 0 1 9 9M4 18a2 2 0 0 1 2 2H4z'],
  watched: ['watched host', 'M2 12s4-7 10-7s10 7 10 7s-4 7-10 7s-10-7-10-7zM12 9a3 3 0 1 0 0 6a3 3 0 0 0 0-6z'],
  external: ['external node', 'M10 5H4v15h15v-6M14 3h7v7M21 3l-9 9'],
};
/** The same for what is not one node. @type {Record<string, [string, string]>} */
const OTHERS = {
  service: ['service', 'M12 2l9 5v10l-9 5l-9-5V7zM3 7l9 5l9-5M12 12v10'],
  nodes: ['nodes', 'M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z'],
};

/** Signal strength in dBm below which packets are lost. */
const WEAK = -80;
/** Percent below which a battery should be changed soon. */
const LOW = 15;
/** Restart reasons that indicate a failure. */
const BAD = /^(watchdog|brown-out|panic)/;

/** The icon of a kind, of a `service` or of several `nodes`. Older servers send no kinds. @param {string | undefined} kind @param {boolean} [silent] whether the text beside it names the kind */
export function icon(kind, silent) {
  const [name, d] = OTHERS[kind ?? ''] ?? KINDS[kind ?? ''] ?? [];
  return d && h('svg', { class: 'icon', viewBox: '0 0 24 24', ...(silent ? { 'aria-hidden': 'true' } : { role: 'img', 'aria-label': name }) }, h('path', { d }));
}

/** The kind of a node in a response. @param {any} data @param {string} name @returns {string | undefined} */
export const kindOf = (data, name) => (Object.hasOwn(data?.Kinds?.Nodes ?? {}, name) ? data.Kinds.Nodes[name] : undefined);

/** A link to a node or service with its icon, and a second line. @param {View} view @param {string | undefined} kind @param {string} name @param {any} [beside] @param {any} [below] */
export const named = (view, kind, name, beside, below) =>
  h('div', { class: 'name' }, icon(kind), h('div', null, h('a', { href: view.link([view.dc, kind === 'service' ? 'services' : 'nodes', name]) }, short(name)), beside, below && h('span', { class: 'help' }, below)));

/** The kinds in a response, each with its number of nodes. @param {any} data @returns {[string, string][]} */
export const census = (data) =>
  Object.entries(KINDS).flatMap(([kind, [name]]) => {
    const counts = data.Kinds?.Counts[kind];
    return counts ? [[kind, counted(Object.values(counts).reduce((sum, count) => sum + count), name)]] : [];
  });

/** The `name=value` pairs in the output of a check, as `reported` in the crate agent-health reads them. @param {string} [output] @returns {Record<string, string>} */
export const reported = (output = '') => Object.fromEntries([...output.matchAll(/(?:^|\s)([^\s=]+)=(panic [^\s=]+(?!\S)|\S*)/g)].map(([, name, value]) => [name, value]));

/** What a board or device has reported, ready to show. Missing values are undefined. @param {Record<string, string>} report */
export function readings({ uptime, reset, rssi, battery }) {
  const value = (/** @type {string | undefined} */ text, /** @type {string} */ unit, /** @type {boolean} */ isBad) => {
    const shown = text && short(/^-?[\d.]+$/.test(text) ? text + unit : text);
    return shown && isBad ? status('warning', shown) : shown;
  };
  return {
    // A board's first report stays in the catalog for up to eight minutes.
    uptime: uptime && (uptime === '0m' ? '< 10 min' : short(uptime.replace(/^(\d+)m$/, '$1 min').replace(/^(\d+)([hd])$/, '$1 $2'))),
    reset: value(reset, '', BAD.test(reset)),
    signal: value(rssi, ' dBm', Number(rssi) < WEAK),
    battery: value(battery, ' %', parseFloat(battery) < LOW),
  };
}

/**
 * When a device has last reported, and when its next report is due. The catalog is not written for each report, so only the
 * deadline says how old the last one can be.
 * @param {any} row of the list of devices @param {View} view
 */
export function reports(row, view) {
  if (row.Last) return [[since(Date.parse(row.Last), view.now()), ' ago'], status('critical', 'overdue')];
  const within = row.Within && row.OnTime && !row.Findings && span(row.Within * 1000);
  return within ? [`less than ${within} ago`, `within ${within}`] : [];
}

/** How often a board has restarted, if it counts that. @param {string} [start] its node metadata `lictor-start` */
export const restarts = (start = '') => parseInt(start) > 1 && counted(parseInt(start) - 1, 'restart');

/** The release of a board. @param {string | undefined} text */
export const release = (text) => text && (text === '0' ? say.byCable : ['release ', short(text)]);

/** The state of a board's OTA update. @param {string | undefined} text */
export function update(text) {
  if (!text) return undefined;
  const words = short(text.replace(/^(\d+) loading$/, 'downloading release $1').replace(/^\d/, 'release $&').replace(/trial$/, 'on trial').replace(/returned$/, 'rolled back'));
  return /(loading|waiting|trial)$/.test(text) ? h('span', { class: 'busy' }, words) : status('warning', words);
}

/** The states of boards in a rollout: the field of the response, the class, and the words. */
const STAGES = [['Updated', 'done', 'updated'], ['Trial', 'trial', 'on trial'], ['Downloading', 'loads', 'downloading'], ['Failed', 'broken', 'failed'], ['Unreachable', 'silent', say.nodeFailed], ['Pending', 'waits', 'pending']];

/** The progress of unfinished OTA rollouts. @param {any[] | undefined} all @param {View} view */
export const rollouts = (all, view) =>
  all && h('section', { 'aria-labelledby': 'rollouts', key: 'rollouts' }, h('h2', { id: 'rollouts' }, 'OTA rollouts'), h('ul', { class: 'card rollouts' }, all.map((one) => {
    const stages = STAGES.filter(([field]) => one[field]);
    const total = stages.reduce((sum, [field]) => sum + one[field], 0);
    let end = 0;
    return h(
      'li',
      { key: one.Board },
      h('div', { class: 'head' }, h('a', { href: view.link([view.dc, 'boards'], { filter: `board:"${one.Board}"` }) }, icon('board', true), short(one.Board), ` → release ${one.Release}`), h('span', null, say.updated(one.Updated, total), !one.Trial && !one.Downloading && h('span', { class: 'dim' }, say.idle))),
      h('svg', { class: 'progress', viewBox: `0 0 ${total} 1`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, stages.map(([field, name]) => h('rect', { key: name, class: name, x: (end += one[field]) - one[field], width: one[field], height: 1 }))),
      h('ul', { class: 'legend' }, stages.map(([field, name, words]) => h('li', { key: name, class: name }, `${number(one[field])} ${words}`))),
    );
  })));
