// The list of boards with Lictor's firmware, and their last reports.

import { h } from '../dom.js';
import { nodeStatus, short, since, status } from '../parts.js';
import { empty } from '../states.js';
import { number, say } from '../text.js';
import { listing } from '../page/lists.js';

/** The agent counts boards by these fields, in this order. */
const GROUPS = ['board', 'firmware', 'reset'];
/** Maximum number of buttons per field. */
const MOST = 8;
/** Signal strength in dBm below which packets are lost. */
const WEAK = -80;
/** Reset reasons that indicate a fault. */
const BAD = ['watchdog', 'brown-out', 'panic'];

/** @param {import('../main.js').View} view */
export default function boards(view) {
  const groups = (/** @type {any} */ data, /** @type {(text: string) => void} */ search) =>
    h('div', { class: 'tools', key: 'groups' }, GROUPS.map((name, at) => {
      const all = Object.entries(data.Groups[at]).sort(([, a], [, b]) => b - a);
      return all.length > 0 && h('div', { class: 'chips', role: 'group', 'aria-label': name, key: name }, h('span', { class: 'dim' }, name), all.slice(0, MOST).map(([value, count]) => {
        const text = /\s/.test(value) ? `${name}:"${value}"` : `${name}:${value}`;
        const on = view.query.get('filter') === text;
        return h('button', { type: 'button', key: value, 'aria-pressed': `${on}`, onclick: () => search(on ? '' : text) }, short(value), ` ${number(count)}`);
      }));
    }));
  const heads = /** @type {[string, string?][]} */ ([['Node', 'Name'], ['Status', 'Status'], ['Since'], ['Board'], ['Firmware'], ['Uptime'], ['Reset'], ['Signal'], ['Sent/h'], ['Received/h'], ['Release']]);
  return listing(
    view,
    'boards',
    heads,
    (row) => {
      const reported = (/** @type {string} */ name) => (row.Report[name] ? short(row.Report[name]) : h('span', { class: 'dim' }, '–'));
      const signal = Number(row.Report.rssi);
      return [
        h('a', { href: view.link([view.dc, 'nodes', row.Name]) }, short(row.Name)),
        nodeStatus(row),
        since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
        short(row.Board) || '–',
        short(row.Firmware) || '–',
        reported('uptime'),
        BAD.some((reason) => row.Report.reset?.startsWith(reason)) ? status('warning', row.Report.reset) : reported('reset'),
        signal < WEAK ? status('warning', `${signal} dBm`) : signal ? h('span', { class: 'fixed' }, `${signal} dBm`) : reported('rssi'),
        reported('sent'),
        reported('received'),
        // An update shows what it is doing until it has succeeded.
        row.Update ? (row.Update.includes('refused') ? status('warning', short(row.Update)) : short(row.Update)) : row.Release === '0' ? 'by cable' : short(row.Release ?? '') || '–',
      ];
    },
    empty(view, say.noBoards, 'lictor device provision -help'),
    groups,
  );
}
