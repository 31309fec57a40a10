// The last 24 hours of the overview: how many nodes had problems at which time, and what happened then.

import { h } from '../dom.js';
import { hour, say } from '../text.js';
import { entries } from './history.js';

/** Number of entries that are read of one time, and that are shown at first. */
const ENTRIES = 200;
const FIRST = 10;

/** Minimum number of slices in the chart. */
const FEWEST = 4;

/** @typedef {{End: number, Begin?: number, Slice: number, Critical: number[], Warning: number[], Unknown: number[]}} Day */

/** @param {Day} day @param {boolean} isPartial whether it may lack problems @param {import('../main.js').View} view */
export function day(day, isPartial, view) {
  const { End: end, Slice: slice } = day;
  const { local } = view;
  const more = (/** @type {Record<string, string>} */ query) => h('a', { href: view.link([view.dc, 'history'], query) }, say.wholeHistory);
  // On the first day, the chart only covers the time that is known.
  const count = Math.min(day.Critical.length, Math.max(FEWEST, Math.ceil((end - (day.Begin ?? 0)) / slice)));
  const [critical, warning, unknown] = [day.Critical, day.Warning, day.Unknown].map((numbers) => numbers.slice(-count));
  const begins = (/** @type {number} */ at) => end - (count - at) * slice;
  const known = critical.map((number, at) => number + warning[at]);
  const worst = known.indexOf(Math.max(...known));
  const most = Math.max(...known.map((number, at) => number + unknown[at]));
  if (!most) return h('section', { 'aria-labelledby': 'day', key: 'day' }, h('h2', { id: 'day' }, say.lastDay), h('p', { class: 'dim' }, isPartial ? say.noneSeen : say.quietDay), h('p', null, more({})));
  /** What was wrong at that time. @param {number} at */
  const text = (at) => say.nodesThen(critical[at], warning[at], unknown[at]);
  const time = (/** @type {number} */ at) => `${hour(begins(at))}–${at === count - 1 ? 'now' : hour(begins(at + 1))}`;
  const choose = async (/** @type {number | undefined} */ at) => {
    // The time stays when the slices move on.
    const from = at === undefined ? undefined : begins(at);
    Object.assign(local, { from, then: undefined });
    view.draw();
    if (from === undefined) return;
    const found = await view.read('health/history', { from, until: from + slice, limit: ENTRIES, stale: '1' }).catch((error) => error);
    if (local.from !== from) return;
    local.then = found;
    view.draw();
  };
  const chosen = local.from === undefined ? -1 : count - Math.round((end - local.from) / slice);
  const belowWarnings = unknown.map((number, at) => number + critical[at]);
  return h(
    'section',
    { 'aria-labelledby': 'day', key: 'day' },
    h('div', { class: 'head' }, h('h2', { id: 'day' }, count < day.Critical.length ? say.problemsSince(hour(begins(0))) : say.lastDay), h('span', { class: 'dim' }, say.worst(time(worst), say.nodesThen(critical[worst], warning[worst], 0)))),
    h(
      'div',
      { class: 'day' },
      h('svg', { viewBox: `0 0 ${count} ${most}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, bars('unknown', unknown, [], most), bars('critical', critical, unknown, most), bars('warning', warning, belowWarnings, most)),
      h('input', { type: 'range', min: 0, max: count - 1, value: chosen < 0 ? worst : chosen, class: chosen < 0 ? 'unset' : undefined, 'aria-label': say.chooseTime, 'aria-valuetext': `${time(chosen < 0 ? worst : chosen)}: ${text(chosen < 0 ? worst : chosen)}`, oninput: (/** @type {any} */ event) => choose(Number(event.target.value)) }),
      h('div', { class: 'axis', 'aria-hidden': 'true' }, [0, 0.25, 0.5, 0.75].map((part) => h('span', { key: `${part}` }, hour(begins(part * count)))), h('span', { key: 'now' }, 'now')),
    ),
    chosen >= 0 && h('div', { key: 'then' }, h('p', null, h('strong', null, time(chosen)), ` ${text(chosen)} `, h('button', { type: 'button', class: 'quiet', onclick: () => choose(undefined) }, 'Close')), local.then && (local.then instanceof Error ? h('p', { class: 'notice' }, say.historyFailed, ' ', local.then.message) : entries(local.then, view, say.noEntriesThen, FIRST))),
    h('p', { key: 'more' }, more(chosen < 0 ? { since: '1d' } : { from: `${local.from}`, until: `${local.from + slice}` })),
  );
}

/**
 * One bar for each unbroken time in which nodes had a status. Its height follows their number.
 * @param {string} name the status @param {number[]} numbers of nodes in each slice @param {number[]} below of nodes that are drawn below them @param {number} height of the chart
 */
function bars(name, numbers, below, height) {
  const all = [];
  let top = [];
  let bottom = [];
  for (const [at, number] of numbers.entries()) {
    if (!number) continue;
    const floor = height - (below[at] ?? 0);
    top.push(`${at},${floor - number}`, `${at + 1},${floor - number}`);
    bottom.push(`${at},${floor}`, `${at + 1},${floor}`);
    if (numbers[at + 1]) continue;
    all.push(h('path', { key: `${name} ${at}`, class: name, d: `M${[...top, ...bottom.reverse()].join(' ')}z` }));
    top = [];
    bottom = [];
  }
  return all;
}
