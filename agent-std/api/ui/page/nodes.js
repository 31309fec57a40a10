// The list of nodes.

import { h } from '../dom.js';
import { KINDS, kindOf, named } from '../kinds.js';
import { nodeStatus, none, since, tally } from '../parts.js';
import { unseen } from '../states.js';
import { number } from '../text.js';
import { kindChips, listing } from './lists.js';

/** @param {import('../main.js').View} view */
export default function nodes(view) {
  const heads = /** @type {[string, string?][]} */ ([['Node', 'Name'], ['Status', 'Status'], ['Since'], ['Services', 'Size'], ['Checks'], ['Address']]);
  return listing(
    view,
    'nodes',
    heads,
    (row, data) => [
      named(view, kindOf(data, row.Name), row.Name, row.Leader && leader(), KINDS[kindOf(data, row.Name) ?? '']?.[0]),
      nodeStatus(row),
      since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
      row.Services ? [number(row.Services), h('span', { class: 'unit' }, row.Services === 1 ? ' service' : ' services')] : none(),
      tally(row.Checks),
      h('code', null, row.Address),
    ],
    unseen(view),
    kindChips(view),
  );
}

/** Marks the leader. */
export const leader = () => h('span', { class: 'leader' }, ' ', h('span', { 'aria-hidden': 'true' }, '★'), ' leader');
