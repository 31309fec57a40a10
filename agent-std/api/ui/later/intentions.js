// Intentions: their list, the question whether one service may call another, and the editor for one of them.

import { Failure, agent } from '../api.js';
import { h } from '../dom.js';
import { action, attempt, copied, facts, look, manual, short, status } from '../parts.js';
import { empty, notice } from '../states.js';
import { exact, say, titles } from '../text.js';
import { searchField } from '../page/lists.js';
import { byPrecedence, ends, intentionTable } from '../page/service.js';

/** @typedef {import('../main.js').View} View @typedef {import('../main.js').Page} Page */

const PATH = 'connect/intentions';
/** Milliseconds until the page asks again whether the mesh is on, and what the default is. Neither changes the list. */
const REFRESH = 30_000;
/** A name that no service has, so that only wildcards and the default decide about it. */
const NOBODY = 'c0a3f1de-5b7e-4d29-8e64-2f9b1a7c3d50';

/** @param {View} view @param {string} [id] of an intention, or `create` @returns {Page} */
export default function intentions(view, id) {
  if (id) return editor(view, id === 'create' ? '' : id);
  const search = view.query.get('filter') ?? '';
  const words = search.toLowerCase().split(/\s+/);
  const [source, destination] = ['source', 'destination'].map((name) => view.query.get(name) ?? '');
  return {
    title: titles.intentions,
    menu: 'intentions',
    path: PATH,
    every: REFRESH,
    async more() {
      const [mesh, usual, asked] = await Promise.all([view.read('internal/ui/list/mesh'), unnamed(view), source && destination && decide(view, source, destination)]);
      return { mesh, usual, asked };
    },
    draw(all, { mesh, usual, asked }) {
      const off = mesh.Enabled === false && notice(say.meshOff, manual('mesh.md', say.manual), copied('connect { enabled = true }'), 'off');
      if (off && !all.length) return off;
      const texts = (/** @type {any} */ one) => [...ends(one), one.Action, one.Description].join('\n').toLowerCase();
      const rows = all.filter((/** @type {any} */ one) => words.every((word) => texts(one).includes(word))).sort(byPrecedence);
      return [
        off,
        h('p', { key: 'usual' }, say.firstDecides, ' ', usual === undefined ? say.unknownDefault : h('strong', null, say.unnamed(usual))),
        question(view, source, destination, asked),
        h('div', { class: 'tools' }, searchField(view, search, 'Search intentions'), !agent.readOnly && h('a', { class: 'button', href: view.link([view.dc, 'intentions', 'create']) }, 'New intention')),
        rows.length ? intentionTable(view, rows) : all.length ? h('p', null, say.noMatch) : empty(view, say.noIntentions, 'lictor intention create web db'),
      ];
    },
  };
}

/** Whether services that no intention names may call each other. `undefined` if that is not known. @param {View} view */
async function unnamed(view) {
  if (view.local.mayNotAsk) return undefined;
  try {
    return (await view.read(`${PATH}/check`, { source: NOBODY, destination: NOBODY, stale: '1' })).Allowed;
  } catch (error) {
    // The agent logs each refusal, so one is enough.
    view.local.mayNotAsk = error instanceof Failure && error.status === 403;
    return undefined;
  }
}

/**
 * Asks whether `source` may call `destination`. In the result, `rule` is the intention that decides: null if there is none, and
 * undefined if that is not known.
 * @param {View} view @param {string} source @param {string} destination
 */
async function decide(view, source, destination) {
  try {
    const [{ Allowed: allowed, Reason: reason }, rules] = await Promise.all([
      view.read(`${PATH}/check`, { source, destination, explain: '1' }),
      view.read(`${PATH}/match`, { by: 'destination', name: destination }).then((found) => Object.values(found)[0] ?? [], () => undefined),
    ]);
    // Without a reason the servers are Consul's, which compare the source with regard to case.
    const [space, name] = source.includes('/') ? source.split('/') : ['default', source];
    const fits = (/** @type {any} */ one) => (reason ? reason.includes(`(ID: ${one.ID},`) : ['*', space].includes(one.SourceNS) && ['*', name].includes(one.SourceName));
    const found = rules && (rules.find(fits) ?? null);
    // The intentions may have changed between the two answers.
    const isCertain = found ? (found.Action === 'allow') === allowed : !reason?.startsWith('Matched');
    return { source, destination, allowed, reason, rule: isCertain ? found : undefined };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return { failure: error };
  }
}

/** The form for a question, and its answer. The names are in the address. @param {View} view @param {string} source @param {string} destination @param {any} asked */
function question(view, source, destination, asked) {
  const ask = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = /** @type {any} */ (event.target).elements;
    view.set({ source: fields.source.value.trim(), destination: fields.destination.value.trim() });
  };
  const field = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string} */ value) =>
    h('input', { name, value, required: true, size: 14, maxlength: 256, placeholder: label, 'aria-label': label, autocomplete: 'off', spellcheck: 'false' });
  return h(
    'section',
    { key: 'question', 'aria-label': say.mayCall },
    h('form', { class: 'tools', onsubmit: ask }, 'May', field('source', 'Source', source), 'call', field('destination', 'Destination', destination), h('button', null, 'Check')),
    h('p', { role: 'status' }, asked && answer(view, asked)),
  );
}

/** @param {View} view @param {any} asked */
function answer(view, { failure, source, destination, allowed, reason, rule }) {
  if (failure) return failure.status ? [failure.right ? say.lacks(failure.right) : say.failed(failure.status), ' ', h('code', null, failure.message)] : say.lostLong;
  const why = rule
    ? [say.decidedBy, ' ', h('a', { href: view.link([view.dc, 'intentions', rule.ID]) }, short(ends(rule).join(' → '))), '.']
    : [rule === null ? say.noRule : !reason && say.unknownRule, reason && [' ', h('span', { class: 'dim' }, reason)]];
  return [status(allowed ? 'passing' : 'critical', allowed ? 'Allowed:' : 'Denied:'), ' ', h('strong', null, short(source), allowed ? ' may call ' : ' may not call ', short(destination), '.'), ' ', why];
}

/** @param {View} view @param {string} id empty for a new intention @returns {Page} */
function editor(view, id) {
  const { local } = view;
  const list = view.link([view.dc, 'intentions']);
  const back = () => {
    local.changed = false;
    view.go(list);
  };
  // The draft only has what the user has changed. So the other fields follow what others write in the meantime.
  const draft = (local.draft ??= {});
  const change = (/** @type {any} */ { target }) => {
    draft[target.name] = target.value.trim();
    local.changed = true;
  };
  return {
    title: id ? titles.intention : 'New intention',
    menu: 'intentions',
    up: [[list, titles.intentions]],
    path: PATH,
    fresh: true,
    draw(all) {
      // Newer versions of Consul's web UI name an intention by its two ends.
      const isMeant = (/** @type {any} */ one) => one.ID === id || id.endsWith(`${one.SourceNS}:${one.SourceName}:${one.DestinationNS}:${one.DestinationName}`);
      const entry = id ? all.find(isMeant) : { SourceType: 'consul', Action: 'allow' };
      if (!entry) return empty(view, say.intentionGone);
      const body = () => ({ ...entry, ...draft });
      const save = (/** @type {SubmitEvent} */ event) => {
        event.preventDefault();
        attempt(id ? 'Save' : 'Create', () => view.read(id ? `${PATH}/${entry.ID}` : PATH, {}, { method: id ? 'PUT' : 'POST', body: body() }).then(back), view);
      };
      const remove = () => view.read(`${PATH}/${entry.ID}`, {}, { method: 'DELETE' }).then(back);
      const field = (/** @type {string} */ name, /** @type {string[]} */ [label, help], /** @type {any} */ more) =>
        h('p', { key: name }, h('label', null, label, h('span', { class: 'help' }, help), h('input', { name, value: entry[name] ?? '', class: 'wide', readonly: agent.readOnly, autocomplete: 'off', spellcheck: 'false', oninput: change, ...more })));
      const choice = (/** @type {string} */ value) =>
        h('label', { class: 'check', key: value }, h('input', { type: 'radio', name: 'Action', value, checked: body().Action === value, disabled: agent.readOnly, onchange: change }), ' ', value);
      return [
        id && h('p', { class: 'lead' }, h('strong', null, short(ends(entry).join(' → '))), action('Delete', say.deleteIntention(ends(entry).join(' → ')), remove, view)),
        h(
          'form',
          { key: 'form', onsubmit: save },
          field('SourceName', say.source, { required: true }),
          field('DestinationName', say.destination, { required: true }),
          h('fieldset', null, h('legend', null, 'Connections'), ['allow', 'deny'].map(choice)),
          field('Description', say.description, { maxlength: 512 }),
          !agent.readOnly && h('p', { key: 'save' }, h('button', { class: look('Save'), disabled: view.frozen }, id ? 'Save' : 'Create')),
        ),
        id && facts({ ID: h('code', null, entry.ID), Precedence: entry.Precedence, Created: time(entry.CreatedAt), Changed: time(entry.UpdatedAt) }, entry.Meta),
      ];
    },
  };
}

const time = (/** @type {string} */ text) => Date.parse(text) > 0 && exact(Date.parse(text));
