// The prepared queries of the datacenter.

import { agent } from '../api.js';
import { h } from '../dom.js';
import { action, copied, firstRows, manual, short, table, tags } from '../parts.js';
import { empty } from '../states.js';
import { say, titles } from '../text.js';

/** @param {import('../main.js').View} view @returns {import('../main.js').Page} */
export default function queries(view) {
  const none = h('span', { class: 'dim' }, '–');
  /** Where a query looks if the service has no healthy instance here. @param {any} service */
  const elsewhere = ({ Failover: { NearestN: nearest, Datacenters: named } = /** @type {any} */ ({}) }) => [nearest > 0 && say.nearest(nearest), named?.join(', ')].filter(Boolean).join(', ') || none;
  return {
    title: titles.queries,
    menu: 'services',
    up: [[view.link([view.dc, 'services']), titles.services]],
    path: 'query',
    draw(all) {
      if (!all.length) return empty(view, [say.noQueries, ' ', manual('prepared-queries.md', say.manual)]);
      all.sort((/** @type {any} */ a, /** @type {any} */ b) => (a.Name || a.ID).localeCompare(b.Name || b.ID));
      return firstRows(all, 'queries', view, (rows) => table(titles.queries, ['Name', 'Service', 'Tags', 'Failover', 'DNS', ''], rows, (one) => one.ID, (one) => [
        short(one.Name || one.ID),
        h('a', { href: view.link([view.dc, 'services', one.Service.Service]) }, short(one.Service.Service)),
        one.Service.Tags?.length ? tags(one.Service.Tags) : none,
        elsewhere(one.Service),
        copied(`${one.Name || one.ID}.query.${agent.domain.replace(/\.$/, '')}`),
        action('Delete', say.deleteEntry(one.Name || one.ID), () => view.read(`query/${one.ID}`, {}, { method: 'DELETE' }), view),
      ], { class: 'rows queries' }));
    },
  };
}
