// Results below the search field while the user types: nodes, services and keys, those that begin with the text first.

import { h } from '../dom.js';
import { KINDS, icon, kindOf } from '../kinds.js';
import { announce, short, status } from '../parts.js';
import { counted, say, titles } from '../text.js';
import { distance, keyAddress, read } from './search.js';

/** Milliseconds without typing after which a search starts. */
const TYPING = 150;
/** Maximum number of results of each kind, and of all. */
const EACH = 8;
const ALL = 10;

/**
 * @param {HTMLInputElement} field
 * @param {() => import('../main.js').View} view
 * @param {(results: any) => void} show
 */
export default function suggest(field, view, show) {
  let [typing, chosen] = [0, -1];
  /** @type {{name: string, kind: string, href: string, icon?: any, status?: any}[]} */
  let found = [];
  const draw = () => {
    if (chosen < 0) field.removeAttribute('aria-activedescendant');
    else field.setAttribute('aria-activedescendant', `result-${chosen}`);
    show(found.length > 0 && h('ul', { id: 'results', role: 'listbox', 'aria-label': titles.search, key: 'results' }, found.map((one, at) =>
      h('li', { key: one.href, id: `result-${at}`, role: 'option', 'aria-selected': `${at === chosen}`, onclick: () => open(one.href) }, h('span', null, one.icon, short(one.name)), h('span', { class: 'dim' }, one.kind, ' ', one.status)))));
  };
  const end = () => {
    clearTimeout(typing);
    [found, chosen, field.value] = [[], -1, ''];
    draw();
  };
  const open = (/** @type {string} */ href) => {
    end();
    view().go(href);
  };
  const search = async () => {
    const text = field.value.trim();
    const { dc, link, read: ask } = view();
    const [services, nodes, keys] = text ? await Promise.all(['services', 'nodes', 'keys'].map((kind) => read(ask, kind, text, EACH))) : [];
    // The user may have typed more in the meantime.
    if (field.value.trim() !== text) return;
    const item = (/** @type {any} */ row, /** @type {string | undefined} */ kind) => {
      const [page, label] = kind === 'service' ? ['services', kind] : ['nodes', KINDS[kind ?? '']?.[0] ?? 'node'];
      return { name: row.Name, kind: row.Status === 'passing' ? label : `${label}, ${titles[row.Status] ?? row.Status}`, href: link([dc, page, row.Name]), icon: icon(kind, true), status: status(row.Status, ' ') };
    };
    found = [
      ...(nodes?.Rows ?? []).map((/** @type {any} */ row) => item(row, kindOf(nodes, row.Name))),
      ...(services?.Rows ?? []).map((/** @type {any} */ row) => item(row, 'service')),
      ...(keys?.Rows ?? []).map((/** @type {any} */ { Key: name }) => ({ name, kind: 'key', href: keyAddress(view(), name) })).filter((/** @type {any} */ { href }) => href),
    ].sort((a, b) => distance(a.name, text) - distance(b.name, text)).slice(0, ALL);
    chosen = -1;
    draw();
    if (text) announce(found.length ? counted(found.length, 'result') : say.noMatch);
  };
  field.oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(search, TYPING);
  };
  field.onkeydown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.key === 'Escape' && found.length) end();
    else if (event.key === 'Enter' && found[chosen]) open(found[chosen].href);
    else if (step && found.length) {
      // The field itself is one of the places.
      chosen = ((chosen + 1 + step + found.length + 1) % (found.length + 1)) - 1;
      draw();
    } else return;
    event.preventDefault();
  };
  // A click on a result needs the list for a moment longer.
  field.onblur = () => setTimeout(() => document.activeElement === field || (found.length && end()), 200);
  if (field.value) search();
}
