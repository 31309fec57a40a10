// The list of nodes.

import { h } from '../dom.js';
import { nodeStatus, short, since, tally } from '../parts.js';
import { unseen } from '../states.js';
import { number } from '../text.js';
import { listing } from './lists.js';

/** @param {import('../main.js').View} view */
export default function nodes(view) {
  const heads = /** @type {[string, string?][]} */ ([['Node', 'Name'], ['Status', 'Status'], ['Since'], ['Services', 'Size'], ['Checks'], ['Address']]);
  return listing(
    view,
    'nodes',
    heads,
    (row) => [
      [h('a', { href: view.link([view.dc, 'nodes', row.Name]) }, short(row.Name)), row.Leader && leader()],
      nodeStatus(row),
      since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
      [number(row.Services), h('span', { class: 'unit' }, row.Services === 1 ? ' service' : ' services')],
      tally(row.Checks),
      h('code', null, row.Address),
    ],
    unseen(view),
  );
}

/** Marks the leader. */
export const leader = () => h('span', { class: 'leader' }, ' ', h('span', { 'aria-hidden': 'true' }, '★'), ' leader');
