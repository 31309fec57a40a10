// The crashes of all boards or of one, with one row for each place.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { copied, firstRows, labelled, section, short, table } from '../parts.js';
import { exact, moment, number, say as common } from '../text.js';

/** @typedef {import('../main.js').View} View */
/** @typedef {{Place: string, Cause: string, Boards: string[], Count: number, Releases: number[], First: number, Last: number}} Group */

/** Maximum number of boards that a row names, and of rows at first. */
const [NAMES, ROWS] = [3, 5];
/** A list that is complete for so many milliseconds has its 30 days. It is an hour less, for a clock that differs. */
const WHOLE = (30 * 24 - 1) * 3_600_000;

const say = {
  title: 'Crashes in the last 30 days',
  failed: 'The crashes cannot be read:',
  more: 'Some older crashes are left out, so the counts are too low.',
  incomplete: (/** @type {string} */ time) => `Crashes before ${time} may be missing.`,
  backtrace: 'This command prints the backtraces, and turns addresses into files and lines:',
};

/** Reads the crashes, and returns a function that draws their section, if there are any. @param {View} view @param {string} [node] */
export default async function crashes(view, node) {
  try {
    const found = await view.read('health/crashes', { node, grouped: '1', stale: '1' }, { missing: true });
    return found?.Groups.length ? () => draw(found, view, node) : null;
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    // Older servers and those of Consul keep no crash reports.
    if (error.status === 501) return null;
    return () => section('crashes', say.title, h('p', { class: 'notice' }, say.failed, ' ', h('code', null, error.message)), { open: true });
  }
}

/** @param {{Groups: Group[], More: boolean, Hidden: boolean, CompleteSince: number}} found @param {View} view @param {string} [node] */
function draw({ Groups, More, Hidden, CompleteSince }, view, node) {
  const time = (/** @type {number} */ at) => h('span', { title: exact(at) }, moment(at, view.now()));
  const cells = (/** @type {Group} */ { Place, Cause, Boards, Count, Releases, First, Last }) => [
    [h('code', null, short(Place)), ' ', h('span', { class: 'help' }, Cause)],
    [Boards.slice(0, NAMES).map((name, at) => [at > 0 && ', ', h('a', { key: name, href: view.link([view.dc, 'nodes', name]) }, short(name))]), Boards.length > NAMES && ` and ${number(Boards.length - NAMES)} more`],
    labelled('count', number(Count)),
    labelled('release', Releases.toReversed().slice(0, NAMES).join(', ') + (Releases.length > NAMES ? ', …' : '')),
    labelled('first', time(First)),
    labelled('last', time(Last)),
  ];
  const key = (/** @type {Group} */ one) => [one.Place, one.Cause, one.First].join(' ');
  const name = node ?? Groups[0].Boards[0];
  return section('crashes', say.title, [
    Hidden && h('p', { class: 'notice' }, common.partial),
    firstRows(Groups, 'crashes', view, (rows) => table('Crashes', ['Place', 'Boards', 'Count', 'Releases', 'First', 'Last'], rows, key, cells, { class: 'rows crashes' }), ROWS),
    view.now() - CompleteSince < WHOLE && h('p', { class: 'dim' }, say.incomplete(exact(CompleteSince))),
    More && h('p', { class: 'dim' }, say.more),
    h('p', null, say.backtrace, ' ', copied(`lictor device crashes ${/^\w[\w.-]*$/.test(name) ? name : 'NAME'}`)),
  ], { open: true });
}
