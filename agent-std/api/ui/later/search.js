// The search in services, nodes and keys at once.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { kindOf, named } from '../kinds.js';
import { health, nodeStatus, short, since, table } from '../parts.js';
import { counted, number, say, titles } from '../text.js';
import { address, isPlain } from './folder.js';
import { searchField } from '../page/lists.js';

/** Maximum number of results of each kind. */
const FIRST = 10;

/** How far a name is from a text: first those that begin with it, then those with a part that does. @param {string} name @param {string} text */
export function distance(name, text) {
  const [own, word] = [name.toLowerCase(), text.toLowerCase().split(/\s+/)[0]];
  const at = own.indexOf(word);
  return own === word ? 0 : at === 0 ? 1 : at < 0 ? 4 : /[a-z0-9]/.test(own[at - 1]) ? 3 : 2;
}

/** The address of a key or folder, if HTTP can address it. @param {import('../main.js').View} view @param {string} key */
export const keyAddress = (view, key) => (isPlain(key) ? address(view, key, key.endsWith('/') ? undefined : 'edit') : undefined);

/** The first matches of one kind. @param {(path: string, query: object) => Promise<any>} ask @param {string} kind @param {string} text @param {number} limit */
export const read = (ask, kind, text, limit) =>
  // A token that may read services may not be allowed to read keys.
  ask(`internal/ui/list/${kind}`, { q: text, limit, stale: '1' }).catch((error) => {
    if (error instanceof Failure) return null;
    throw error;
  });

/** @param {import('../main.js').View} view @returns {import('../main.js').Page} */
export default function search(view) {
  const text = view.query.get('filter') ?? '';
  const query = { q: text, limit: FIRST };
  /** @param {'services' | 'nodes' | 'kv'} kind @param {any} data @param {string[]} heads @param {(row: any) => any[]} cells */
  const found = (kind, data, heads, cells) => data?.Rows.length > 0 && h(
    'section',
    { key: kind, 'aria-labelledby': `found-${kind}` },
    h('h2', { id: `found-${kind}` }, titles[kind]),
    table(titles[kind], heads, data.Rows, (row) => row.Name ?? row.Key, cells, { class: `rows found ${kind}` }),
    data.Matched > data.Rows.length && h('p', null, h('a', { href: view.link([view.dc, kind], { filter: text }) }, `all ${number(data.Matched)}`)),
  );
  const item = (/** @type {any} */ data) => (/** @type {any} */ row) => [named(view, row.Instances ? 'service' : kindOf(data, row.Name), row.Name), row.Instances ? health(row.Status, row.Healthy, row.Instances, row.Unknown) : nodeStatus(row), since(row.Since, view.now())];

  // What is called like the text is further up.
  const nearest = (/** @type {any} */ data) => Math.min(5, ...(data?.Rows ?? []).map((/** @type {any} */ row) => distance(row.Name ?? row.Key, text)));

  return {
    title: titles.search,
    path: 'internal/ui/list/services',
    query,
    more: () => Promise.all(['nodes', 'keys'].map((kind) => read(view.read, kind, text, FIRST))),
    draw(services, [nodes, keys]) {
      const heads = ['Name', 'Status', 'Since'];
      const all = [services, nodes, keys];
      return [
        h('div', { class: 'tools' }, searchField(view, text, titles.search)),
        text && [
          /** @type {[any, any][]} */ ([
          [services, found('services', services, heads, item(services))],
          [nodes, found('nodes', nodes, heads, item(nodes))],
          [keys, found('kv', keys, ['Name', 'Size'], (row) => [keyAddress(view, row.Key) ? h('a', { href: keyAddress(view, row.Key) }, short(row.Key)) : short(row.Key), row.Size === undefined ? '–' : counted(row.Size, 'byte')])],
          ]).sort(([a], [b]) => nearest(a) - nearest(b)).map(([, part]) => part),
          !all.some((data) => data?.Matched) && h('p', { key: 'none' }, say.noMatch),
          !keys && h('p', { class: 'dim', key: 'keys' }, say.keysNotSearched),
        ],
      ];
    },
  };
}
