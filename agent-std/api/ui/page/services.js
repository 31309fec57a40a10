// The list of services.

import { h } from '../dom.js';
import { named } from '../kinds.js';
import { health, since, tags, tally } from '../parts.js';
import { empty } from '../states.js';
import { number, say, titles } from '../text.js';
import { listing } from './lists.js';

/** @param {import('../main.js').View} view */
export default function services(view) {
  const heads = /** @type {[string, string?][]} */ ([['Service', 'Name'], ['Instances', 'Status'], ['Since'], ['Nodes', 'Size'], ['Checks'], ['Tags']]);
  return listing(
    view,
    'services',
    heads,
    (row) => [
      named(view, 'service', row.Name),
      health(row.Status, row.Healthy, row.Instances, row.Unknown),
      since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
      [number(row.Nodes), h('span', { class: 'unit' }, row.Nodes === 1 ? ' node' : ' nodes')],
      tally(row.Checks),
      tags(row.Tags, row.TagCount),
    ],
    empty(view, say.noServices, 'lictor services register -name=web -port=80'),
    () => h('p', { key: 'more' }, h('a', { href: view.link([view.dc, 'queries']) }, titles.queries)),
  );
}
