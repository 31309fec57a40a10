// The map of the overview: every node with its status, grouped by a piece of metadata such as the rack.

import { chosen } from '../api.js';
import { h } from '../dom.js';
import { KINDS, icon, kindOf } from '../kinds.js';
import { short, status, tally } from '../parts.js';
import { counted, say, titles, visible } from '../text.js';

/** Up to this number, each node is shown with its name, and otherwise as a square. */
const FEW = 40;
/** The size of a square in pixels, with its gap, and about how much room all of them take. */
const [SMALLEST, LARGEST, AREA] = [4, 17, 200];
/** Letters in the agent's answer. @type {Record<string, string>} */
const WORDS = { p: 'passing', w: 'warning', m: 'maintenance', c: 'critical', f: 'failed' };
/** What is drawn in larger squares, for users who do not see the colours. It begins in the middle of the square. */
const MARKS = { w: 'm-3 2.5h6l-3-5z', m: 'm0-3l3 3l-3 3l-3-3z', c: 'm-2.5-2.5l5 5m0-5l-5 5', f: 'm-2.5-2.5l5 5m0-5l-5 5' };

/** Stands for the kinds of nodes where a metadata key is expected. */
export const BY_KIND = 'node kind';

/** @typedef {{Name: string, Nodes: string, Names: string[]}} Group */

/** Whether rows are shown as on a phone, see `style.css`. */
export const isNarrow = () => matchMedia('(max-width: 44rem)').matches;

/** The metadata key that the user has chosen. */
export const grouping = () => chosen.get('by');

/** The status for which a letter stands, and the same in words. @param {string} letter */
const statusOf = (letter) => (letter === 'f' ? 'critical' : WORDS[letter]);
const inWords = (/** @type {string} */ letter) => (letter === 'f' ? say.nodeFailed : titles[WORDS[letter]] ?? WORDS[letter]);

/** The name of a node, if the agent has sent it. @param {Group} group @param {number} at */
function nameAt({ Nodes: nodes, Names: names }, at) {
  if (names.length === nodes.length) return names[at];
  return nodes[at] === 'p' ? undefined : names[nodes.slice(0, at).replaceAll('p', '').length];
}

/** Shows a text beside the pointer. @param {PointerEvent} event @param {string} [text] */
function hint({ clientX: x, clientY: y }, text) {
  const element = /** @type {HTMLElement} */ (document.getElementById('hint'));
  element.textContent = text ? visible(text) : '';
  element.style.left = `${Math.min(x + 12, innerWidth - element.offsetWidth - 8)}px`;
  element.style.top = `${y + 16}px`;
}

/** @param {{Map: {By: string, Keys: string[], Groups: Group[]}, Kinds?: object}} overview @param {import('../main.js').View} view */
export function map(overview, view) {
  const { By: by, Keys: keys, Groups: all } = overview.Map;
  const byKind = by === BY_KIND;
  const label = (/** @type {string} */ key) => (key === BY_KIND ? 'kind' : key);
  const place = (/** @type {Group} */ { Name: name }) => (byKind ? Object.keys(KINDS).indexOf(name) : Number(!name));
  // Nodes without this piece of metadata come last.
  const groups = [...all].sort((a, b) => place(a) - place(b) || a.Name.localeCompare(b.Name, undefined, { numeric: true }));
  const total = groups.reduce((sum, { Nodes }) => sum + Nodes.length, 0);
  const choose = (/** @type {any} */ { target }) => {
    chosen.set('by', target.value);
    view.set({});
  };
  const option = (/** @type {string} */ name) => h('option', { key: name, value: name, selected: name === by }, label(name));
  // A window that is not shown has no width.
  const room = Math.min(Math.max(document.documentElement.clientWidth, 320), 1200) - (isNarrow() ? 66 : 90);
  const large = groups.filter(({ Nodes }) => Nodes.length > total / 10).length;
  const size = Math.min(LARGEST, Math.max(SMALLEST, Math.floor(Math.sqrt((room * (isNarrow() ? AREA / 2 : AREA)) / total))));
  return h(
    'section',
    { 'aria-labelledby': 'map', key: 'map' },
    h(
      'div',
      { class: 'head' },
      h('h2', { id: 'map' }, titles.nodes, groups.length > 1 && ` by ${label(by)}`),
      total > 1 && h('label', { class: 'dim' }, say.groupBy, ' ', h('select', { onchange: choose }, [...keys, ...(overview.Kinds ? [BY_KIND] : []), 'name'].map(option))),
    ),
    h('ul', { class: total <= FEW ? 'card map few' : byKind ? 'card map stacked' : 'card map' }, groups.map((group) => {
      const search = byKind ? `kind:${group.Name}` : by === 'name' ? `node:${group.Name}` : `meta.${by}:"${group.Name}"`;
      const list = view.link([view.dc, 'nodes'], group.Name ? { filter: search } : {});
      /** @type {Record<string, number>} */
      const counts = {};
      for (const letter of group.Nodes) if (letter !== 'p') counts[statusOf(letter)] = (counts[statusOf(letter)] ?? 0) + 1;
      return h(
        'li',
        { key: group.Name },
        groups.length > 1 && h('a', { class: 'group', href: list }, byKind ? h('strong', null, total > FEW && icon(group.Name, true), counted(group.Nodes.length, KINDS[group.Name]?.[0] ?? 'node')) : [h('strong', null, group.Name ? short(group.Name) : `no ${by}`), ' ', h('span', { class: 'dim' }, counted(group.Nodes.length, 'node'))], ' ', total > FEW && Object.keys(counts).length > 0 && tally(counts)),
        total > FEW ? squares(group, size, columns(group.Nodes.length, size, room, large), list, view) : h('ul', { class: 'tiles' }, group.Names.map((name, at) => tile(name, group.Nodes[at], kindOf(overview, name), view))),
      );
    })),
  );
}

/** @param {string} name @param {string} letter @param {string | undefined} kind @param {import('../main.js').View} view */
const tile = (name, letter, kind, view) => h('li', { key: name }, h('a', { class: `tile ${WORDS[letter]}`, href: view.link([view.dc, 'nodes', name]) }, icon(kind), h('span', null, short(name)), status(statusOf(letter), ' '), letter !== 'p' && h('span', { class: 'hidden' }, ` ${inWords(letter)}`)));

/**
 * Number of squares in a row. Up to four large groups are beside each other, if there is room for their names.
 * @param {number} nodes @param {number} size @param {number} room @param {number} large number of large groups
 */
function columns(nodes, size, room, large) {
  const most = Math.floor(room / size);
  const share = large > 4 ? Math.max(Math.sqrt(4 * nodes), 130 / size) : (room / large - 24) / size;
  return large < 2 || share * size < 130 || (large > 4 && 2 * share > most) ? most : Math.floor(share);
}

/**
 * The nodes of a group as squares. Each status is one path, so a large cluster needs few elements. The link above leads
 * to the same nodes as a list, for the keyboard and for screen readers.
 * @param {Group} group @param {number} size @param {number} columns @param {string} list its address @param {import('../main.js').View} view
 */
function squares(group, size, columns, list, view) {
  const { Nodes: nodes } = group;
  const gap = size > 12 ? 3 : size > 6 ? 2 : 1;
  /** @type {Record<string, string>} */
  const paths = { p: '' };
  /** @type {Record<string, string>} */
  const marks = {};
  [...nodes].forEach((letter, at) => {
    const [x, y] = [(at % columns) * size, Math.floor(at / columns) * size];
    // Where there is no room for marks, warnings are triangles, and very small squares with problems are larger than others.
    const more = size < 9 && letter !== 'p' ? 2 : 0;
    const side = size - gap + 2 * more;
    paths[letter] = `${paths[letter] ?? ''}M${x - more} ${y - more + side}h${side}${size > 12 || letter !== 'w' ? `v-${side}h-${side}` : `l-${side / 2}-${side}`}z`;
    if (size > 12 && letter !== 'p') marks[letter] = `${marks[letter] ?? ''}M${x + side / 2} ${y + side / 2}${MARKS[/** @type {keyof MARKS} */ (letter)]}`;
  });
  const [width, height] = [Math.min(columns, nodes.length) * size, Math.ceil(nodes.length / columns) * size];
  /** The node at the pointer. Fingers are less exact, so they find a node with a problem nearby. @param {any} event */
  const find = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const [x, y] = [(event.clientX - box.left) / size, (event.clientY - box.top) / size];
    const at = Math.floor(y) * columns + Math.floor(x);
    if (event.pointerType !== 'touch' || (nodes[at] ?? 'p') !== 'p') return at;
    const distance = (/** @type {number} */ at) => Math.hypot((at % columns) + 0.5 - x, Math.floor(at / columns) + 0.5 - y);
    const near = [...nodes].map((_, at) => at).filter((at) => nodes[at] !== 'p' && distance(at) * size < 24);
    return near.sort((a, b) => distance(a) - distance(b))[0] ?? at;
  };
  const open = (/** @type {any} */ event) => {
    const at = find(event);
    if (!nodes[at]) return;
    hint(event);
    const name = nameAt(group, at);
    const address = name ? view.link([view.dc, 'nodes', name]) : list;
    if (event.ctrlKey || event.metaKey) window.open(address);
    else view.go(address);
  };
  const tell = (/** @type {any} */ event) => {
    const at = find(event);
    const name = nodes[at] && (nameAt(group, at) ?? group.Name);
    hint(event, name && `${name}: ${inWords(nodes[at])}`);
  };
  return h(
    'svg',
    { class: 'squares', width, height, viewBox: `0 0 ${width} ${height}`, 'aria-hidden': 'true', onclick: open, onpointermove: tell, onpointerleave: hint },
    Object.entries(paths).map(([letter, d]) => h('path', { key: letter, class: WORDS[letter], d })),
    Object.entries(marks).map(([letter, d]) => h('path', { key: `mark ${letter}`, class: `mark ${letter}`, d })),
  );
}
