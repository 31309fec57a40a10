// The history of the whole cluster. Its range and its filters are part of the address.

import { h } from '../dom.js';
import { short } from '../parts.js';
import { counted, say, titles } from '../text.js';
import { entries } from '../page/history.js';
import { DAYS, menu, searchField, siteMenu } from '../page/lists.js';
import { localTime } from '../page/silences.js';

/** Maximum number of entries on the page. */
const LIMIT = 500;
/** The types of entries: the value in the address, the text in the menu, and the noun. */
const TYPES = [['problem', 'Problems', 'problem'], ['restart', 'Restarts', 'restart'], ['update', 'OTA updates', 'OTA update'], ['replaced', 'Replacements', 'replacement'], ['removed', 'Removals', 'removal']];
const DAY = 86_400_000;

/** @param {import('../main.js').View} view @returns {import('../main.js').Page} */
export default function history(view) {
  const given = (/** @type {string} */ name) => view.query.get(name) ?? '';
  const time = (/** @type {string} */ name) => (/^\d{1,15}$/.test(given(name)) ? Number(given(name)) : 0);
  const from = time('from');
  const until = time('until');
  const isCustom = from > 0 || until > 0;
  const isBackwards = until > 0 && until <= from;
  const days = DAYS.find((days) => `${days}d` === given('since')) ?? 7;
  const type = TYPES.find(([name]) => name === given('type'))?.[0] ?? '';
  const subject = ['node', 'service'].find(given);

  const chooseRange = (/** @type {any} */ { target }) =>
    view.set(target.value ? { since: target.value, from: '', until: '' } : { since: '', from: `${Math.floor((view.now() - days * DAY) / 60_000) * 60_000}` });
  const ranges = [...DAYS.map((days) => [`${days}d`, `Last ${say.days(days)}`]), ['', 'From … until']];
  const timeField = (/** @type {string} */ name, /** @type {string} */ label, /** @type {number} */ value) =>
    h('label', { key: name }, label, ' ', h('input', { type: 'datetime-local', name, value: value ? localTime(value) : '', onchange: (/** @type {any} */ { target }) => view.set({ [name]: `${Date.parse(target.value) > 0 ? Date.parse(target.value) : ''}` }) }));

  return {
    title: titles.history,
    menu: 'history',
    path: 'health/history',
    query: { since: isCustom ? '' : `${days}d`, from: from || '', until: (!isBackwards && until) || '', site: given('site'), q: given('filter'), type, limit: LIMIT, ...(subject && { [subject]: given(subject) }) },
    absent: true,
    early: true,
    async more() {
      view.local.sites ??= await view.read('internal/ui/list/nodes', { limit: 1, stale: '1' }).then(({ Sites }) => Sites ?? [], () => undefined);
      return true;
    },
    draw: (found) => [
      h(
        'div',
        { class: 'tools', key: 'tools' },
        searchField(view, given('filter'), 'Search the history'),
        h('select', { name: 'since', key: 'since', 'aria-label': 'Range', onchange: chooseRange }, ranges.map(([value, text]) => h('option', { key: value, value, selected: value === (isCustom ? '' : `${days}d`) }, text))),
        menu(view, 'type', 'Type', type, [['', 'All events'], ...TYPES]),
        siteMenu(view, view.local.sites),
        subject && h('button', { type: 'button', key: 'subject', 'aria-pressed': 'true', onclick: () => view.set({ node: '', service: '' }) }, `Only the ${subject} `, short(given(subject)), h('span', { 'aria-hidden': 'true' }, ' ✕')),
      ),
      isCustom && h('div', { class: 'tools', key: 'range' }, timeField('from', 'From', from), timeField('until', 'until', until)),
      isBackwards ? h('p', { class: 'notice' }, say.badRange) : found ? [summary(found), entries(found, view, say.noEntriesThen)] : h('p', { class: 'dim' }, subject ? `There is no history of the ${subject} ${given(subject)}, or this token may not read it.` : say.noHistoryYet),
    ],
  };
}

/** Counts the entries by type. @param {any} found */
function summary(found) {
  const counts = TYPES.map(([name, , noun]) => ({ noun, count: found.Entries.filter((/** @type {any} */ one) => one.Type === name).length })).filter(({ count }) => count);
  return counts.length > 0 && h('p', { key: 'summary' }, h('strong', null, found.More && 'At least ', counts.map(({ count, noun }) => counted(count, noun)).join(', ')));
}
