// The form that watches a URL or a port. It makes the same request as `services register`.

import { agent } from '../api.js';
import { h } from '../dom.js';
import { button, denials, dialog, output, prose } from '../parts.js';
import { say, titles } from '../text.js';
import { INTERVAL, WATCH, watchOf } from '../page/service.js';
import { perform, reasons, told } from './actions.js';

/**
 * @typedef {import('../main.js').View} View
 * @typedef {{name: string, target: string, interval: string, timeout: string, skipVerify: boolean}} Form
 * @typedef {{Address: string, Port: number, check: {Name: string, HTTP?: string, TCP?: string}}} Target
 */

/** The values are spelt as the catalog has them. */
const INTERVALS = [['10s', '10 seconds'], ['30s', '30 seconds'], ['1m0s', 'minute'], ['5m0s', '5 minutes']];
const TIMEOUTS = [['2s', '2 seconds'], ['5s', '5 seconds'], ['10s', '10 seconds'], ['30s', '30 seconds']];
/** The other options of a check that an agent runs are in this metadata of its service. */
const TIMEOUT = `${WATCH}-timeout`;
const SKIP_VERIFY = `${WATCH}-skip-verify`;
/** Stands for a part of a URL that may be a secret. */
const HIDDEN = 'xxxxx';
/** The limit for a value of a service's metadata. */
const LONGEST = 512;
const SAVE = 'Save and try';

/** @param {View} view @param {string} [name] of the service to change @returns {import('../main.js').Page} */
export default function watch(view, name) {
  const { local } = view;
  /** The rights depend on the name. @param {string} name */
  const authorize = async (name) => {
    local.asked = name;
    const [why] = await denials(view, [['service', name]]);
    if (local.asked !== name) return;
    local.denied = why;
    view.draw();
  };
  if (local.asked === undefined) authorize(name ?? '');
  return {
    title: name ? `Watch ${name}` : titles.watch,
    menu: 'services',
    up: [[view.link([view.dc, 'services']), titles.services], ...(name ? [/** @type {[string, string]} */ ([view.link([view.dc, 'services', name]), name])] : [])],
    path: name && `health/service/${encodeURIComponent(name)}`,
    draw(instances) {
      if (local.isRemoved) return null;
      const known = find(instances ?? [], view.query.get('id') ?? name);
      // What this page has just saved may not be in the catalog yet.
      if (name && !known && !local.saved) return h('p', { class: 'notice' }, told.notWatched(name));
      if (agent.readOnly) return h('p', null, say.readOnly);
      const owner = (!local.saved && known && watchOf(known)?.agent) || agent.node;
      const why = view.dc !== agent.dc ? told.otherDatacenter : owner !== agent.node ? told.elsewhere(owner) : local.denied;
      /** @type {Form} */
      const form = (local.form ??= formOf(known));
      const change = (/** @type {any} */ { target }) => {
        Object.assign(form, { [target.name]: target.type === 'checkbox' ? target.checked : target.value.trim() });
        if (target.name === 'name') authorize(form.name);
      };
      const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        if (!why && !local.busy) save(view, { ...form }, known);
      };
      const field = (/** @type {'name' | 'target'} */ name, /** @type {string} */ label, /** @type {object} */ props) =>
        h('p', { key: name }, h('label', null, label, h('span', { class: 'help' }, told[name]), h('input', { name, value: form[name], class: 'wide', required: true, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', oninput: change, ...props })));
      const select = (/** @type {'interval' | 'timeout'} */ name, /** @type {string} */ label, /** @type {string[][]} */ usual) => {
        const all = usual.some(([value]) => value === form[name]) ? usual : [[form[name], form[name]], ...usual];
        return h('p', { key: name }, h('label', null, label, ' ', h('select', { name, onchange: change }, all.map(([value, text]) => h('option', { key: value, value, selected: value === form[name] }, text)))));
      };
      const press = () => /** @type {HTMLFormElement} */ (document.querySelector('main form')).requestSubmit();
      return h(
        'form',
        { key: 'form', onsubmit: submit },
        h('p', { key: 'about' }, told.aboutWatch),
        field('name', 'Name', { pattern: '[A-Za-z0-9]([A-Za-z0-9\\-]*[A-Za-z0-9])?', maxlength: 63, readonly: Boolean(name || local.saved) }),
        field('target', 'URL, or host and port', { maxlength: LONGEST, inputmode: 'url' }),
        h('p', { key: 'tls' }, h('label', { class: 'check' }, h('input', { name: 'skipVerify', type: 'checkbox', checked: form.skipVerify, onchange: change }), ' ', told.skipVerify)),
        select('interval', 'Check every', INTERVALS),
        select('timeout', 'Timeout', TIMEOUTS),
        h('div', { class: 'bar-of-buttons' }, button(SAVE, why, press, view, !why ? { type: 'submit', onclick: undefined } : {}), (name || local.saved) && button('Remove', why, () => remove(view, form.name, known), view)),
        reasons([[SAVE, why]]),
      );
    },
  };
}

/** Returns the watched instance with this ID, if possible one that this page can change. @param {any[]} instances @param {string | undefined} id */
function find(instances, id) {
  const watched = instances.filter((one) => one.Service.ID === id && watchOf(one));
  return watched.find((one) => ['', agent.node].includes(watchOf(one)?.agent ?? '')) ?? watched[0];
}

/** @param {any} known the instance to change, if any @returns {Form} */
function formOf(known) {
  const watch = known && watchOf(known);
  if (!watch) return { name: '', target: '', interval: '30s', timeout: '5s', skipVerify: false };
  const common = { name: known.Service.Service, target: watch.target, interval: watch.interval || '30s' };
  if (watch.agent) return { ...common, timeout: known.Service.Meta[TIMEOUT] ?? '5s', skipVerify: known.Service.Meta[SKIP_VERIFY] === 'true' };
  return { ...common, timeout: watch.check.Definition.Timeout ?? '10s', skipVerify: Boolean(watch.check.Definition.TLSSkipVerify) };
}

/** Returns what to check, or why the text is neither a URL nor a host with a port. @param {string} text @returns {Target | string} */
function parse(text) {
  const isWeb = /^https?:\/\//i.test(text);
  if (!isWeb && !/^(\[[\da-f:.]+\]|[\w.-]+):\d+$/i.test(text)) return told.badTarget;
  let url;
  try {
    url = new URL(isWeb ? text : `tcp://${text}`);
  } catch {
    return told.badTarget;
  }
  if (url.username || url.password) return told.hasPassword;
  // Browsers and resolvers read 10.0.5 as 10.0.0.5, and 010 as 8.
  const typed = text.replace(/^https?:\/\//i, '').split(/[/:?#]/)[0];
  if (/^[\d.]+$/.test(typed) && !/^((0|[1-9]\d*)(\.|$)){4}$/.test(typed)) return told.badNumbers;
  if (url.port === '0') return told.badTarget;
  const Port = Number(url.port) || (url.protocol === 'https:' ? 443 : 80);
  return { Address: url.hostname.replace(/^\[|\]$/g, ''), Port, check: isWeb ? { Name: 'HTTP', HTTP: url.href.replace(/#.*/, '') } : { Name: 'TCP', TCP: url.host } };
}

/** Like `parse`. An unchanged target goes back as it was shown, so that the servers keep its secrets. @param {string} text @param {any} known @returns {Target | string} */
function targetOf(text, known) {
  const watch = known && watchOf(known);
  if (watch && !watch.agent && watch.target === text) {
    const { Address, Port } = known.Service;
    return { Address: Address || known.Node.Address, Port, check: { ...watch.check.Definition, Name: watch.check.Name, Notes: watch.check.Notes } };
  }
  if (watch?.check?.Definition.Header) return told.hasHeaders;
  if (text.includes(HIDDEN)) return told.hasHidden(HIDDEN);
  const [target, former] = [text, watch?.target ?? ''].map(parse);
  if (typeof target === 'string' || typeof former === 'string') return target;
  // A command can give the service another address and port than its check has.
  const Address = target.Address === former.Address ? known.Service.Address || target.Address : target.Address;
  return { ...target, Address, Port: target.Port === former.Port ? known.Service.Port : target.Port };
}

/** Whether the servers check it. The last save knows that before the catalog does. @param {View} view @param {any} known */
const isOfServers = (view, known) => view.local.saved?.Watched ?? Boolean(known && !watchOf(known)?.agent);

/** @param {View} view @param {Form} form @param {any} known the instance to change, if any */
const save = (view, { name, target: text, interval, timeout, skipVerify }, known) =>
  perform(view, async (progress) => {
    const target = targetOf(text, known);
    if (typeof target === 'string') return ['critical', target];
    const { check, ...place } = target;
    if (skipVerify && check.TCP) return ['critical', told.noCertificate];
    progress(told.trying(text));
    // Another instance would change what DNS answers for that service.
    const isNew = !known && !view.local.saved;
    if (isNew && ((await view.read(`catalog/service/${name}`)).length || Object.hasOwn(await view.read('agent/services'), name))) return ['critical', told.taken(name)];
    if (isNew && (await view.read(`catalog/node/${name}`))) return ['critical', told.takenByNode(name)];
    // A host that the token cannot see would be replaced.
    const [unseen] = isNew ? await denials(view, [['node', name, 'read']]) : [];
    if (unseen) return ['critical', unseen];
    const { ID = name, Tags, Weights, Meta, Address, Port, TaggedAddresses } = known?.Service ?? {};
    const isSamePlace = Address === place.Address && Port === place.Port;
    // The ID only counts if the agent keeps the check. Those of 0.3.0 end with a time.
    const CheckID = known?.Checks.find((/** @type {any} */ one) => one.CheckID.startsWith('watch:'))?.CheckID ?? `watch:${ID}`;
    const body = {
      ID,
      Name: name,
      ...place,
      Tags,
      Weights,
      TaggedAddresses: isSamePlace ? TaggedAddresses : undefined,
      Meta: { ...Meta, [WATCH]: text.slice(0, LONGEST), [INTERVAL]: interval, [TIMEOUT]: timeout, [SKIP_VERIFY]: `${skipVerify}` },
      Check: { ...check, CheckID, Interval: interval, Timeout: timeout, TLSSkipVerify: skipVerify },
    };
    const report = await view.read('agent/service/register', { 'checked-by': isOfServers(view, known) ? 'servers' : 'auto' }, { method: 'PUT', body });
    view.local.saved = report;
    const [result] = report.Trials;
    const notes = [...(isNew ? report.Replaced : []), ...report.Notes].map((/** @type {string} */ note) => h('p', null, prose(note)));
    const more = [output(result?.Output), notes, h('p', null, h('a', { href: view.link([view.dc, 'services', name]) }, `Open ${name}`))];
    return result?.Status === 'passing' ? ['passing', told.works(name), more] : ['critical', told.fails(name), more];
  });

/** @param {View} view @param {string} name @param {any} known */
async function remove(view, name, known) {
  const id = known?.Service.ID ?? name;
  if ((await dialog('Remove', h('p', null, told.unwatch(id)), ['Remove', 'Cancel'])) !== 'Remove') return;
  perform(view, async (progress) => {
    progress(told.removing(id));
    await view.read(`agent/service/deregister/${encodeURIComponent(id)}`, { 'checked-by': isOfServers(view, known) ? 'servers' : 'agent' }, { method: 'PUT' });
    view.local.isRemoved = true;
    return ['passing', told.unwatched(id)];
  });
}
