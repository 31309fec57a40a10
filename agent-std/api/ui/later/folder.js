// A folder of the key-value store.

import { agent } from '../api.js';
import { h } from '../dom.js';
import { ROWS, announce, denials, look, short, since, table } from '../parts.js';
import { empty } from '../states.js';
import { counted, number, say, titles } from '../text.js';
import { pager, searchField } from '../page/lists.js';

/** @typedef {import('../main.js').View} View */

/** The address of a key, or of a folder if `name` ends with a slash. @param {View} view @param {string} name @param {string} [what] `edit` or `create` */
export const address = (view, name, what) => `${view.link([view.dc, 'kv'])}/${escaped(name)}${what ? `${name && !name.endsWith('/') ? '/' : ''}${what}` : ''}`;
export const escaped = (/** @type {string} */ name) => name.split('/').map(encodeURIComponent).join('/');

/** Whether HTTP can address this key. Browsers and proxies remove empty parts, `.` and `..` from addresses. @param {string} name */
export const isPlain = (name) => !name.startsWith('/') && !/(^|\/)\.{0,2}\//.test(`${name.replace(/\/$/, '')}/`);

/** Links to the folders above a key or folder. @param {View} view @param {string} name */
export function breadcrumbs(view, name) {
  const parts = name.split('/').filter(Boolean);
  return h(
    'nav',
    { class: 'path', 'aria-label': 'Folders' },
    h('a', { href: address(view, '') }, titles.kv),
    parts.slice(0, name.endsWith('/') ? undefined : -1).map((part, at) => [' / ', h('a', { key: `${at}`, href: address(view, `${parts.slice(0, at + 1).join('/')}/`) }, short(part))]),
  );
}

/** @param {View} view @param {string} name empty, or with a final slash @returns {import('../main.js').Page} */
export default function folder(view, name) {
  const search = view.query.get('filter') ?? '';
  const page = Math.max(1, Math.floor(Number(view.query.get('page'))) || 1);
  /** Selected keys and folders. @type {Set<string>} */
  const picked = (view.local.picked ??= new Set());
  /** Calls a function of `later/bulk.js`. @param {'remove' | 'copy' | 'move' | 'save' | 'load'} what @param {any[]} rows */
  const change = async (what, rows) => {
    const bulk = await view.load('bulk');
    if (bulk && (await bulk[what](view, name, rows))) {
      rows.forEach(({ Key }) => picked.delete(Key));
      view.draw();
    }
  };

  return {
    title: name ? name.slice(0, -1).split('/').pop() || name : titles.kv,
    menu: 'kv',
    path: 'internal/ui/list/keys',
    query: { prefix: name, q: search, offset: (page - 1) * ROWS, limit: ROWS },
    early: true,
    more: () => denials(view, [['key', name]]),
    draw(data, denied) {
      const chosen = data.Rows.filter((/** @type {any} */ row) => picked.has(row.Key));
      const pick = (/** @type {any[]} */ rows, /** @type {boolean} */ on) => {
        rows.forEach(({ Key }) => (on ? picked.add(Key) : picked.delete(Key)));
        announce(say.picked(picked.size));
        view.draw();
      };
      const button = (/** @type {string} */ label, /** @type {any} */ what, /** @type {any[]} */ rows = chosen) => h('button', { type: 'button', class: look(label), key: label, disabled: what !== 'save' && view.frozen, onclick: () => change(what, rows) }, label);
      const all = chosen.length > 0 && chosen.length === data.Rows.length;
      return [
        name && breadcrumbs(view, name),
        h(
          'div',
          { class: 'tools' },
          searchField(view, search, 'Search below this folder'),
          !agent.readOnly && [h('a', { class: 'button', href: address(view, name, 'create') }, 'New key'), button('Import…', 'load')],
          !name && h('a', { href: view.link([view.dc, 'sessions']) }, titles.sessions),
        ),
        // The buttons stay enabled, because a rule may allow keys further down.
        denied?.[0] && h('p', { class: 'dim note', key: 'denied' }, 'This token may not write here, unless a rule names the key or a folder below.'),
        data.Total > 0 && data.Rows.length > 0 && h(
          'div',
          { class: 'tools', key: 'picked' },
          h('label', { class: 'check' }, h('input', { type: 'checkbox', checked: all, onchange: () => pick(data.Rows, !all) }), ' ', chosen.length ? say.picked(chosen.length) : 'all on this page'),
          chosen.length > 0 && [button('Export', 'save'), !agent.readOnly && [button('Copy…', 'copy'), button('Move…', 'move'), button('Delete…', 'remove')]],
        ),
        data.Total === 0
          ? empty(view, name ? say.emptyFolder : say.noKeys)
          : data.Rows.length === 0
            ? h('p', null, say.noMatch)
            : table('Keys', ['Name', 'Size', 'Written', 'Flags', 'Locked by'], data.Rows, (row) => row.Key, (row) => cells(view, name, row, picked.has(row.Key), pick), { class: 'rows keys' }),
        pager(view, page, data.Matched),
      ];
    },
  };
}

/**
 * @param {View} view
 * @param {string} folder
 * @param {any} row
 * @param {boolean} on
 * @param {(rows: any[], on: boolean) => void} pick
 */
function cells(view, folder, row, on, pick) {
  const name = short(row.Key.slice(folder.length));
  const none = h('span', { class: 'dim' }, '–');
  const box = h('input', { type: 'checkbox', checked: on, 'aria-label': `Select ${row.Key}`, onchange: () => pick([row], !on) });
  const isFolder = row.Key.endsWith('/');
  if (!isPlain(row.Key)) return [[box, name], h('span', { class: 'dim' }, say.noAddress), none, none, none];
  return [
    [box, h('a', { href: isFolder ? address(view, row.Key) : address(view, row.Key, 'edit') }, name)],
    isFolder ? counted(row.Keys, 'key') : row.Size === undefined ? none : counted(row.Size, 'byte'),
    row.ModifyTime ? [since(Date.parse(row.ModifyTime), view.now()), ' ago'] : none,
    row.Flags ? number(row.Flags) : none,
    row.Session ? h('code', null, row.Session) : none,
  ];
}
