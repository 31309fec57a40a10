// Silences: the button that creates one, and how pages show them.

import { Failure, agent } from '../api.js';
import { h } from '../dom.js';
import { action, attempt, button, dialog, firstRows, none, short, status, table } from '../parts.js';
import { exact, say } from '../text.js';

/**
 * @typedef {import('../main.js').View} View
 * @typedef {{Node?: string, Service?: string, Problem?: string}} Target what is empty stands for all
 * @typedef {Target & {Until: number, Reason: string}} Silence
 * @typedef {{label: string, targets: Target[]}} Choice an option of the dialog, with the silences that it creates
 */

const PATH = 'operator/silences';
const HOUR = 3_600_000;
/** The buttons that create a silence at once, with its length in milliseconds. */
const LENGTHS = new Map([['For 1 hour', HOUR], ['For 8 hours', 8 * HOUR], ['For 1 day', 24 * HOUR], ['For 1 week', 7 * 24 * HOUR]]);
/** Milliseconds that the field for another end suggests. */
const SUGGESTED = 24 * HOUR;
/** The servers' limit for a reason. */
const REASON = 200;

/** Reads all silences. Null if they cannot be read, as from older servers. @param {View} view @returns {Promise<Silence[] | null>} */
export const readSilences = (view) =>
  view.read(PATH).catch((error) => {
    if (error instanceof Failure) return null;
    throw error;
  });

/** Whether two names are equal for the servers. @param {string | undefined} a @param {string} b */
export const same = (a, b) => a?.toLowerCase() === b.toLowerCase();

/** The name of a problem, as other pages show it. A service only has checks. @param {string} problem @param {string} [service] */
const title = (problem, service) => (problem.startsWith('check:') ? problem.slice('check:'.length) : (!service && say.kinds.get(problem.replace(/^kind:/, ''))) || problem.replace(/^kind:/, ''));

/** What a silence of a whole site has in front of that site, instead of a node. */
const SITE = 'site:';

/** Whether the field `Node` of a silence names this node, or its site. @param {string} named @param {string} node @param {string} [site] */
export const names = (named, node, site) => same(named, node) || (Boolean(site) && same(named, SITE + site));

/** What a silence covers, in words. @param {Target} target */
const covered = ({ Node: node, Service: service, Problem: problem }) =>
  `${problem ? `“${title(problem, service)}”` : 'all problems'}${service ? ` of ${service}` : ''}${node ? `${service ? ' on' : ' of'} ${node.replace(/^site:/, 'the site ')}` : service ? '' : ' on all nodes'}`;

/** The option for one silence. @param {Target} target @returns {Choice} */
export const choice = (target) => ({ label: covered(target), targets: [target] });

/** The options for a row of the overview: exactly that row, and then the same problem everywhere. @param {any} row @returns {Choice[]} */
export function choicesOf(row) {
  // Checks with different names have no common silence. Servers before 0.3 send no `Targets`, and do not know `kind:`.
  const common = { Service: row.ServiceName, Problem: row.Kind === 'check' ? row.Name : row.Targets ? `kind:${row.Kind}` : row.Kind };
  const areAllNamed = common.Problem && row.Nodes.length === row.NodeCount;
  const nodes = row.NodeCount ? row.Nodes : [''];
  /** @type {Target[]} */
  const targets = row.Targets?.length ? row.Targets : areAllNamed ? nodes.map((/** @type {string} */ Node) => ({ ...common, Node })) : [];
  const places = row.Nodes.join(', ') + (row.NodeCount > row.Nodes.length ? say.others(row.NodeCount - row.Nodes.length) : '');
  const label = targets.length === 1 ? covered(targets[0]) : common.Problem ? covered({ ...common, Node: places }) : say.theseChecks(targets.length, places);
  const choices = targets.length ? [{ label, targets }] : [];
  if (common.Problem && row.NodeCount > 1) choices.push({ label: say.everywhere(covered(common), Boolean(common.Service)), targets: [common] });
  return choices;
}

/** A time as a field of the type `datetime-local` has it. @param {number} at Unix milliseconds */
export const localTime = (at) => new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);

/**
 * The button that silences alerts. There is none in read-only pages.
 * @param {Choice[]} choices among which the user chooses @param {View} view @param {string} [look] its class
 */
export function silenceButton(choices, view, look) {
  const click = async () => {
    const values = { target: '0', until: localTime(view.now() + SUGGESTED), reason: '' };
    const field = (/** @type {keyof values} */ name) => ({ name, oninput: (/** @type {any} */ event) => (values[name] = event.target.value) });
    // These buttons do not submit the form, so that Enter still takes the time in its field.
    const length = (/** @type {string} */ label) => h('button', { type: 'button', key: label, onclick: (/** @type {any} */ event) => event.target.closest('dialog').close(label) }, label);
    const content = [
      h('p', null, say.aboutSilence),
      h('p', null, h('label', null, 'Silence ', h('select', { ...field('target'), class: 'wide' }, choices.map(({ label }, at) => h('option', { value: at }, label))))),
      h('p', null, h('label', null, 'Reason (optional) ', h('input', { ...field('reason'), class: 'wide', maxlength: REASON, autocomplete: 'off' }))),
      h('div', { class: 'lengths' }, [...LENGTHS.keys()].map(length)),
      h('p', null, h('label', null, 'Or until ', h('input', { ...field('until'), class: 'wide', type: 'datetime-local', required: true, value: values.until, min: localTime(view.now()) }))),
    ];
    const pressed = await dialog('Silence alerts', content, ['Silence', 'Cancel']);
    const lasts = LENGTHS.get(pressed);
    if (!lasts && pressed !== 'Silence') return;
    const common = { Until: lasts ? view.now() + lasts : new Date(values.until).getTime(), Reason: values.reason.trim() };
    const create = async () => {
      for (const target of choices[Number(values.target)].targets) await view.read(PATH, {}, { method: 'PUT', body: { ...target, ...common } });
    };
    await attempt('Silence', create, view);
  };
  return button('Silence', agent.cannotSilence, click, view, { class: look, 'aria-label': `Silence ${choices[0].label}` });
}

/** The silences that have not ended, each with a button that ends it. @param {Silence[] | null | undefined} all @param {View} view */
export function silences(all, view) {
  const active = all?.filter((one) => one.Until > view.now()) ?? [];
  return active.length > 0 && h(
    'section',
    { 'aria-labelledby': 'silences', key: 'silences' },
    h('h2', { id: 'silences' }, 'Silences'),
    h('div', { class: 'card flush' }, firstRows(active, 'silences', view, (rows) => table('Silences', ['No alerts for', 'Until', 'Reason', h('span', { class: 'hidden' }, 'Action')], rows, (one) => JSON.stringify([one.Node, one.Service, one.Problem]), (one) => [
      short(covered(one)),
      [h('span', { class: 'unit' }, 'until '), h('time', { datetime: new Date(one.Until).toISOString() }, exact(one.Until))],
      one.Reason ? short(one.Reason) : none(),
      action('End silence', say.endSilence(covered(one)), () => view.read(PATH, { node: one.Node, service: one.Service, problem: one.Problem }, { method: 'DELETE' }), view, undefined, agent.cannotSilence),
    ], { class: 'rows silences' }))),
  );
}

/** Says in a list that a row has a silence. @param {Silence[] | undefined} all @param {'Node' | 'Service'} field @param {{Name: string, Site?: string}} row @param {View} view */
export function silenceMark(all, field, row, view) {
  const own = all?.filter((one) => names(one[field] ?? '', row.Name, row.Site) && one.Until > view.now()) ?? [];
  const whole = own.find((one) => !one.Problem && !(one.Node && one.Service));
  return own.length > 0 && h('span', { class: 'help', title: own.map((one) => covered(one) + (one.Reason && `: ${one.Reason}`)).join('\n') }, status('maintenance', whole ? say.silenced : say.partlySilenced));
}
