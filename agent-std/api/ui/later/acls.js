// The lists of tokens, policies and roles. `acl.js` has the page for one of them.

import { agent, token } from '../api.js';
import { h } from '../dom.js';
import { short, firstRows, table, tags } from '../parts.js';
import { say, titles } from '../text.js';
import { searchField } from '../page/lists.js';
import editor from './acl.js';

/**
 * Kinds of ACL entries. `one` is the name in the API for a single entry, and `id` the field with its ID.
 * @type {Record<string, {one: string, id: string, heads: string[], cells: (row: any) => any[]}>}
 */
export const KINDS = {
  tokens: { one: 'token', id: 'AccessorID', heads: ['Description', 'Accessor', 'Allowed by', 'Valid in'], cells: (row) => [h('code', null, row.AccessorID), tags(granted(row)), row.Local ? 'this datacenter' : 'all datacenters'] },
  policies: { one: 'policy', id: 'ID', heads: ['Name', 'Description', 'Valid in'], cells: (row) => [short(row.Description) || '–', row.Datacenters?.join(', ') ?? 'all datacenters'] },
  roles: { one: 'role', id: 'ID', heads: ['Name', 'Description', 'Allowed by'], cells: (row) => [short(row.Description) || '–', tags(granted(row))] },
};

/** Names of the policies, roles and identities of a token or role. @param {any} row */
const granted = (row) => [
  ...[row.Policies, row.Roles].flatMap((all) => (all ?? []).map((/** @type {any} */ one) => one.Name)),
  ...(row.ServiceIdentities ?? []).map((/** @type {any} */ one) => `service ${one.ServiceName}`),
  ...(row.NodeIdentities ?? []).map((/** @type {any} */ one) => `node ${one.NodeName}`),
  ...(row.TemplatedPolicies ?? []).map((/** @type {any} */ one) => `${one.TemplateName} ${one.TemplateVariables?.Name ?? ''}`.trim()),
];

/** The name of an entry. Tokens have none, so their description is used. @param {any} row */
export const displayName = (row) => row.Name || row.Description || row.AccessorID;

/** Links to the lists of all kinds. @param {import('../main.js').View} view @param {string} kind */
export const kinds = (view, kind) =>
  h('nav', { class: 'path', 'aria-label': titles.acls }, Object.keys(KINDS).map((name) => h('a', { key: name, class: 'button', href: view.link([view.dc, 'acls', name]), 'aria-current': name === kind && 'page' }, titles[name])));

/** @param {import('../main.js').View} view @param {string} [kind] @param {string} [id] @returns {import('../main.js').Page} */
export default function acls(view, kind = 'tokens', id = '') {
  const known = KINDS[kind];
  if (!known) return { title: titles.acls, menu: 'acls', draw: () => [kinds(view, ''), h('p', null, say.noAclPage(kind))] };
  if (id) return editor(view, kind, id === 'create' ? '' : id);
  const search = view.query.get('filter') ?? '';
  const words = search.toLowerCase().split(/\s+/);
  return {
    title: titles.acls,
    menu: 'acls',
    path: `acl/${kind}`,
    draw(all) {
      const texts = (/** @type {any} */ row) => [displayName(row), row.Description, row[known.id], ...granted(row)].join('\n').toLowerCase();
      const rows = all.filter((/** @type {any} */ row) => words.every((word) => texts(row).includes(word))).sort((/** @type {any} */ a, /** @type {any} */ b) => displayName(a).localeCompare(displayName(b)));
      return [
        kinds(view, kind),
        h('div', { class: 'tools' }, searchField(view, search, `Search ${kind}`), !agent.readOnly && h('a', { class: 'button', href: view.link([view.dc, 'acls', kind, 'create']) }, `New ${known.one}`)),
        !token.get() && h('p', { class: 'dim' }, say.asAnybody),
        rows.length === 0
          ? h('p', null, search ? say.noMatch : say.noEntries)
          : firstRows(rows, kind, view, (shown) => table(titles[kind], known.heads, shown, (row) => row[known.id], (row) => [h('a', { href: view.link([view.dc, 'acls', kind, row[known.id]]) }, short(displayName(row))), ...known.cells(row)], { class: 'rows acls' })),
      ];
    },
  };
}
