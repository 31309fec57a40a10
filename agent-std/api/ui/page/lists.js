// The lists of services, nodes, boards and devices. The agent searches, sorts and paginates them.

import { agent, chosen as stored, isAnonymous } from '../api.js';
import { h } from '../dom.js';
import { KINDS, census, icon, kindOf, named, rollouts } from '../kinds.js';
import { ROWS, STATUSES, announce, health, historyNote, labelled, nodeStatus, none, short, since, status, table, tags, tally, troubles } from '../parts.js';
import { empty, partial, unseen } from '../states.js';
import { counted, number, quantity, say, titles } from '../text.js';
import { trend } from './history.js';
import { silenceMark } from './silences.js';

/** Milliseconds without typing after which a search starts. */
const TYPING = 150;
/** The column with the status, in all lists. */
const STATUS = 1;
/** The numbers of days that a timeline can cover. */
export const DAYS = [1, 7, 30];

/** Searches that the user has saved in this browser. @param {string} kind @returns {string[]} */
export function searches(kind) {
  try {
    return JSON.parse(stored.get(`searches:${kind}`) || '[]');
  } catch {
    return [];
  }
}
/** @param {string} kind @param {string[]} all */
export const keepSearches = (kind, all) => stored.set(`searches:${kind}`, all.length ? JSON.stringify(all) : '');

/** A search field whose text is part of the address. @param {import('../main.js').View} view @param {string} search @param {string} label @param {Record<string, any>} [props] */
export function searchField(view, search, label, props) {
  const type = (/** @type {Event} */ event) => {
    clearTimeout(typing);
    const field = /** @type {HTMLInputElement} */ (event.target);
    // The user may have opened another page in the meantime.
    typing = setTimeout(() => field.isConnected && view.set({ filter: field.value, page: '' }), TYPING);
  };
  return h('input', { type: 'search', value: search, oninput: type, maxlength: 256, placeholder: label, 'aria-label': label, ...props });
}
let typing = 0;

/** A menu whose value is part of the address. @param {import('../main.js').View} view @param {string} name of its parameter @param {string} label @param {string} value @param {string[][]} options values and texts @param {Record<string, string>} [reset] further parameters that a choice sets */
export const menu = (view, name, label, value, options, reset) =>
  h('select', { key: name, name, 'aria-label': label, onchange: (/** @type {any} */ event) => view.set({ page: '', ...reset, [name]: event.target.value }) }, options.map(([own, text]) => h('option', { key: own, value: own, selected: own === value }, text)));

/** The menu of sites, if there are any. @param {import('../main.js').View} view @param {string[]} [known] */
export function siteMenu(view, known = []) {
  const site = view.query.get('site') ?? '';
  const all = !site || known.includes(site) ? known : [site, ...known];
  return all.length > 0 && menu(view, 'site', 'Site', site, [['', say.allSites], ...all.map((name) => [name, name])]);
}

/** The menu of the reading by which a list is sorted, if there are any. @param {import('../main.js').View} view @param {string} chosen @param {string[]} [known] */
function readingMenu(view, chosen, known = []) {
  const all = !chosen || known.includes(chosen) ? known : [chosen, ...known];
  return all.length > 0 && menu(view, 'reading', 'Reading', chosen, [['', say.noReading], ...all.map((name) => [name, name])], { sort: '' });
}

/** @param {string} name @param {{Value: number, Unit: string}} [found] */
const readingCell = (name, found) => labelled(name, found && h('span', { class: 'reading' }, quantity(found.Value, found.Unit)));

/** A button that sets or clears a search. @param {import('../main.js').View} view @param {(text: string) => void} search @param {string} text @param {any} label */
export function searchChip(view, search, text, label) {
  const on = view.query.get('filter') === text;
  return h('button', { type: 'button', key: text, 'aria-pressed': `${on}`, onclick: () => search(on ? '' : text) }, label);
}

/** Buttons that select one kind of node. @param {import('../main.js').View} view @returns {(data: any, search: (text: string) => void) => any} */
export const kindChips = (view) => (data, search) => h('div', { class: 'tools chips', role: 'group', 'aria-label': 'Kind', key: 'kinds' }, census(data).map(([kind, text]) => searchChip(view, search, `kind:${kind}`, [icon(kind, true), text])));

/** Buttons for the other pages of a table. @param {import('../main.js').View} view @param {number} page from 1 @param {number} rows in all */
export function pager(view, page, rows) {
  const last = Math.ceil(rows / ROWS);
  const to = (/** @type {number} */ target, /** @type {string} */ text) =>
    h('button', { type: 'button', key: text, disabled: target < 1 || target > last, onclick: () => view.set({ page: target > 1 ? `${target}` : '' }) }, text);
  return (last > 1 || page > 1) && h('nav', { class: 'pager', 'aria-label': 'Pages of the table', key: 'pager' }, to(page - 1, 'Previous'), ` ${number(page)} of ${number(last)} `, to(page + 1, 'Next'));
}

/**
 * @param {import('../main.js').View} view
 * @param {'services' | 'nodes' | 'boards' | 'devices'} kind
 * @param {[string, string?][]} heads titles of the columns, each with its name in the API if the list
 *   can be sorted by it
 * @param {(row: any, data: any) => any[]} cells
 * @param {any} instead shown instead of an empty list
 * @param {(data: any, search: (text: string) => void) => any} [above] further elements above the table
 * @returns {import('../main.js').Page}
 */
export function listing(view, kind, heads, cells, instead, above) {
  const asked = view.query.get('sort') ?? '';
  const reading = view.query.get('reading') ?? '';
  const isKnown = /^(Name|Status|Size|Signal|Reading|Availability)(:(asc|desc))?$/.test(asked) && (reading || !asked.startsWith('Reading'));
  const [column, direction] = isKnown ? asked.split(':') : [reading ? 'Reading' : 'Status', 'asc'];
  const page = Math.max(1, Math.floor(Number(view.query.get('page'))) || 1);
  const chosen = (view.query.get('status') ?? '').split(',').filter((name) => STATUSES.includes(name));
  const search = view.query.get('filter') ?? '';
  const days = kind === 'devices' ? 0 : DAYS.find((days) => `${days}` === view.query.get('days')) ?? 1;

  const searchFor = (/** @type {string} */ text, /** @type {Record<string, string>} */ more = {}) => {
    const field = /** @type {HTMLInputElement} */ (document.querySelector('main input[type=search]'));
    field.value = text;
    field.focus();
    view.set({ filter: text, page: '', ...more });
  };
  const clear = () => searchFor('', { status: '', site: '' });
  const saved = searches(kind);
  const saveSearch = () => {
    keepSearches(kind, [...saved, search]);
    view.reload();
  };

  const head = (/** @type {[string, string?]} */ [text, name]) => {
    if (!name) return text;
    const sorted = name === column && (direction === 'desc' ? 'descending' : 'ascending');
    const sort = () => view.set({ sort: `${name}:${sorted === 'ascending' ? 'desc' : 'asc'}`, page: '' });
    return h('th', { role: 'columnheader', scope: 'col', 'aria-sort': sorted, key: text }, h('button', { type: 'button', onclick: sort }, text, h('span', { 'aria-hidden': 'true' }, sorted === 'descending' ? ' ▲' : sorted ? ' ▼' : '')));
  };

  const filter = (/** @type {any} */ data) => {
    const all = STATUSES.reduce((sum, name) => sum + (data.Counts[name] ?? 0), 0);
    const chip = (/** @type {string} */ name, /** @type {any} */ text, /** @type {boolean} */ on) =>
      h('button', { type: 'button', key: name, 'aria-pressed': `${on}`, onclick: () => view.set({ status: on ? '' : name, page: '' }) }, text);
    return h(
      'div',
      { class: 'chips', role: 'group', 'aria-label': 'Status' },
      chip('', `All (${number(all)})`, chosen.length === 0),
      STATUSES.filter((name) => data.Counts[name] || (name in data.Counts && chosen.includes(name))).map((name) => chip(name, status(name, `${number(data.Counts[name])} ${titles[name] ?? name}`), chosen.includes(name))),
    );
  };

  return {
    title: titles[kind],
    menu: kind,
    path: `internal/ui/list/${kind}`,
    query: { q: search, site: view.query.get('site'), days: days || undefined, reading, status: chosen.join(), sort: `${column}:${direction ?? 'asc'}`, offset: (page - 1) * ROWS, limit: ROWS },
    draw(data) {
      if (data.Total === 0) return data.Hidden && kind !== 'nodes' && !isAnonymous() ? partial() : instead;
      const { rows, moved } = orderRows(data, view);
      /** @type {[string, string?][]} */
      const columns = [...heads];
      if (reading) columns.push([reading, 'Reading']);
      if (data.Days) columns.push(['Availability', 'Availability']);
      const allCells = (/** @type {any} */ row) => [...cells(row, data), ...(reading ? [readingCell(reading, row.Reading)] : []), ...(data.Days ? [trend(row)] : [])];
      // Narrow screens have no column heads.
      const orders = columns.flatMap(([text, name]) => (name ? [[`${name}:asc`, `By ${name === 'Status' ? 'status' : name === 'Name' ? 'name' : text.toLowerCase()}`]] : []));
      const menus = h('span', { class: 'menus', key: 'menus' }, siteMenu(view, data.Sites), readingMenu(view, reading, data.Readings), menu(view, 'sort', 'Order', `${column}:asc`, orders), data.Days && menu(view, 'days', 'Time of the availability', `${days}`, DAYS.map((days) => [`${days}`, say.days(days)])));
      const release = () => {
        if (!view.local.moved) return;
        view.local.data = undefined;
        view.local.free = true;
        view.draw();
      };
      announce(STATUSES.filter((name) => name in data.Counts).map((name) => `${data.Counts[name]} ${titles[name] ?? name}`).join(', '), true);
      return [
        rollouts(data.Rollouts, view),
        h('div', { class: 'tools' }, searchField(view, search, `Search ${kind}`, { placeholder: say.example }), filter(data), search && !saved.includes(search) && h('button', { type: 'button', onclick: saveSearch, key: 'keep' }, 'Save search'), moved > 0 && h('button', { type: 'button', onclick: release, key: 'moved' }, say.changed(moved)), menus),
        saved.length > 0 && h('div', { class: 'chips', role: 'group', 'aria-label': 'Saved searches', key: 'saved' }, h('span', { class: 'dim' }, 'Saved:'), saved.map((text) => h('button', { type: 'button', key: text, 'aria-pressed': `${text === search}`, onclick: () => searchFor(text === search ? '' : text) }, short(text)))),
        data.Hidden && partial(),
        above?.(data, searchFor),
        troubles(data.Rows, view),
        rows.length === 0
          ? h('p', { key: 'none' }, say.noMatch, ' ', h('button', { type: 'button', onclick: clear }, 'Clear the search'))
          : table(titles[kind], columns.map(head), rows, (row) => row.Name, (row) => allCells(row).map((cell, at) => (at === STATUS ? [cell, silenceMark(data.Silences, kind === 'services' ? 'Service' : 'Node', row, view)] : cell)), { class: `rows ${kind}`, onmouseleave: release, key: 'rows' }),
        h('p', { class: 'dim count', key: 'count' }, data.Matched === data.Total ? counted(data.Total, kind.slice(0, -1)) : `${number(data.Matched)} of ${counted(data.Total, kind.slice(0, -1))}`),
        pager(view, page, data.Matched),
        !data.History && historyNote(false),
      ];
    },
  };
}

/**
 * Returns the rows with their newest values. They keep their order while the pointer or the focus is in the table, so that
 * users do not click on the wrong row. `moved` is the number of rows that are not yet in their new place.
 * @param {any} data
 * @param {import('../main.js').View} view
 */
function orderRows(data, view) {
  const { local } = view;
  if (local.data !== data) {
    const asked = view.query.toString();
    const busy = !local.free && local.asked === asked && document.querySelector('tbody:hover, tbody:focus-within');
    const fresh = new Map(data.Rows.map((/** @type {any} */ row) => [row.Name, row]));
    local.rows = busy ? local.rows.map((/** @type {any} */ row) => fresh.get(row.Name) ?? row) : data.Rows;
    local.moved = data.Rows.filter((/** @type {any} */ row, /** @type {number} */ at) => row.Name !== local.rows[at]?.Name).length;
    Object.assign(local, { data, asked, free: false });
  }
  return local;
}

/** Stands for the counts of checks whose statuses may be out of date. */
const unknownChecks = () => h('span', { class: 'dim' }, 'unknown');

/** The list of services. @param {import('../main.js').View} view */
export function services(view) {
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
      row.Unknown && row.Unknown === row.Instances ? unknownChecks() : tally(row.Checks),
      tags(row.Tags, row.TagCount),
    ],
    empty(view, say.noServices, 'lictor services register -name=web -port=80'),
    () => h('p', { class: 'tools', key: 'more' }, !agent.readOnly && h('a', { class: 'button', href: view.link([view.dc, 'watch']) }, titles.watch), h('a', { href: view.link([view.dc, 'queries']) }, titles.queries)),
  );
}

/** The list of nodes. @param {import('../main.js').View} view */
export function nodes(view) {
  const heads = /** @type {[string, string?][]} */ ([['Node', 'Name'], ['Status', 'Status'], ['Since'], ['Services', 'Size'], ['Checks'], ['Address']]);
  return listing(
    view,
    'nodes',
    heads,
    (row, data) => [
      named(view, kindOf(data, row.Name), row.Name, row.Leader && leader(), [KINDS[kindOf(data, row.Name) ?? '']?.[0], row.Room, row.Site].filter(Boolean).join(' · ')),
      nodeStatus(row),
      since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
      row.Services ? [number(row.Services), h('span', { class: 'unit' }, row.Services === 1 ? ' service' : ' services')] : none(),
      row.Findings && kindOf(data, row.Name) === 'watched' ? unknownChecks() : tally(row.Checks),
      h('code', null, row.Address),
    ],
    unseen(view),
    kindChips(view),
  );
}

/** Marks the leader. */
export const leader = () => h('span', { class: 'leader' }, ' ', h('span', { 'aria-hidden': 'true' }, '★'), ' leader');
