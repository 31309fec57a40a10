// The form that watches a URL or a port. It registers a service with one HTTP or TCP check on the agent that serves the page.

import { agent } from '../api.js';
import { h } from '../dom.js';
import { button, denials, dialog, output, statusOf } from '../parts.js';
import { say, titles } from '../text.js';
import { INTERVAL, WATCH } from '../page/service.js';
import { perform, reasons, told, until } from './actions.js';

/**
 * @typedef {import('../main.js').View} View
 * @typedef {{name: string, target: string, interval: string}} Form
 * @typedef {{Address: string, Port: number, check: {Name: string, HTTP?: string, TCP?: string}}} Target
 */

const INTERVALS = [['10s', '10 seconds'], ['30s', '30 seconds'], ['60s', 'minute'], ['300s', '5 minutes']];
const TIMEOUT = '5s';
/** Milliseconds in which the first result must be there, or a change in the catalog. */
const FIRST_RESULT = 15_000;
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
      const watching = instances?.filter((/** @type {any} */ one) => one.Service.Meta?.[WATCH] && one.Service.ID === name);
      const known = watching?.find((/** @type {any} */ one) => one.Node.Node === agent.node) ?? watching?.[0];
      // What this page has just saved may not be in the catalog yet.
      if (name && !known && !local.saved) return h('p', { class: 'notice' }, told.notWatched(name));
      if (agent.readOnly) return h('p', null, say.readOnly);
      const node = (!local.saved && known?.Node.Node) || agent.node;
      const isHere = view.dc === agent.dc && node === agent.node;
      const why = isHere ? local.denied : known ? told.elsewhere(node) : told.otherDatacenter;
      /** @type {Form} */
      const form = (local.form ??= { name: name ?? '', target: known?.Service.Meta[WATCH] ?? '', interval: INTERVALS.find(([value]) => value === known?.Service.Meta[INTERVAL])?.[0] ?? '30s' });
      const change = (/** @type {any} */ { target }) => {
        form[/** @type {keyof Form} */ (target.name)] = target.value.trim();
        if (target.name === 'name') authorize(form.name);
      };
      const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        if (!why && !local.busy) save(view, { ...form }, !name && !local.saved);
      };
      const field = (/** @type {keyof Form} */ name, /** @type {string} */ label, /** @type {object} */ props) =>
        h('p', { key: name }, h('label', null, label, h('span', { class: 'help' }, told[/** @type {'name' | 'target'} */ (name)]), h('input', { name, value: form[name], class: 'wide', required: true, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', oninput: change, ...props })));
      const press = () => /** @type {HTMLFormElement} */ (document.querySelector('main form')).requestSubmit();
      return h(
        'form',
        { key: 'form', onsubmit: submit },
        isHere && h('p', { key: 'agent' }, told.runsOn(node)),
        field('name', 'Name', { pattern: '[A-Za-z0-9]([A-Za-z0-9\\-]*[A-Za-z0-9])?', maxlength: 63, readonly: Boolean(name || local.saved) }),
        field('target', 'URL, or host and port', { maxlength: LONGEST, inputmode: 'url' }),
        h('p', { key: 'interval' }, h('label', null, 'Check every ', h('select', { name: 'interval', onchange: change }, INTERVALS.map(([value, text]) => h('option', { key: value, value, selected: value === form.interval }, text))))),
        h('div', { class: 'bar-of-buttons' }, button(SAVE, why, press, view, !why ? { type: 'submit', onclick: undefined } : {}), (name || local.saved) && button('Remove', why, () => remove(view, form.name), view)),
        reasons([[SAVE, why]]),
      );
    },
  };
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
  if (url.port === '0') return told.badTarget;
  const Port = Number(url.port) || (url.protocol === 'https:' ? 443 : 80);
  return { Address: url.hostname.replace(/^\[|\]$/g, ''), Port, check: isWeb ? { Name: 'HTTP', HTTP: url.href.replace(/#.*/, '') } : { Name: 'TCP', TCP: url.host } };
}

/** The checks of a service, as its agent knows them. @param {View} view @param {string} name @returns {Promise<any[]>} */
const checksOf = async (view, name) => Object.values(await view.read('agent/checks', { filter: `ServiceID == "${name}"` }));

const isMaintenance = (/** @type {any} */ check) => statusOf(check) === 'maintenance';

/** @param {View} view @param {Form} form @param {boolean} isNew */
const save = (view, { name, target: text, interval }, isNew) =>
  perform(view, async (progress) => {
    const target = parse(text);
    if (typeof target === 'string') return ['critical', target];
    progress(told.trying(text));
    // Another instance would change what DNS answers for that service.
    if (isNew && ((await view.read(`catalog/service/${name}`)).length || Object.hasOwn(await view.read('agent/services'), name))) return ['critical', told.taken(name)];
    // A new check runs at once. One that is registered again would keep its result, which is not that of this try.
    const CheckID = `watch:${name}:${Date.now()}`;
    const { check, ...place } = target;
    const old = await checksOf(view, name);
    // Replacing all checks would end the maintenance, which is one of them.
    const isPlanned = old.some(isMaintenance);
    // A new check is critical until it has run, which would take a healthy service out of DNS meanwhile.
    const isSame = (await view.read('agent/services'))[name]?.Meta?.[WATCH] === text;
    const Status = isSame && old.some((one) => one.Status === 'passing') ? 'passing' : 'critical';
    await view.read('agent/service/register', { 'replace-existing-checks': !isPlanned }, { method: 'PUT', body: { Name: name, ...place, Meta: { [WATCH]: text, [INTERVAL]: interval }, Check: { CheckID, Status, ...check, Interval: interval, Timeout: TIMEOUT } } });
    view.local.saved = true;
    for (const one of old) if (isPlanned && !isMaintenance(one)) await view.read(`agent/check/deregister/${encodeURIComponent(one.CheckID)}`, {}, { method: 'PUT' });
    const result = await until(FIRST_RESULT, async () => (await checksOf(view, name)).find((one) => one.CheckID === CheckID && (one.Output || one.Status !== Status)));
    const more = [output(result?.Output), h('p', null, h('a', { href: view.link([view.dc, 'services', name]) }, `Open ${name}`))];
    return !result ? ['warning', told.noResult(name), more] : result.Status === 'passing' ? ['passing', told.works(name), more] : ['critical', told.fails(name), more];
  });

/** @param {View} view @param {string} name */
async function remove(view, name) {
  if ((await dialog('Remove', h('p', null, told.unwatch(name)), ['Remove', 'Cancel'])) !== 'Remove') return;
  perform(view, async (progress) => {
    progress(told.removing(name));
    const id = encodeURIComponent(name);
    // A failing service that vanishes counts as lost, and is alerted again. Maintenance tells the servers that this is intended.
    if ((await checksOf(view, name)).some((one) => one.Status === 'critical')) {
      await view.read(`agent/service/maintenance/${id}`, { enable: true, reason: told.removing(name) }, { method: 'PUT' });
      const isKnown = await until(FIRST_RESULT, async () => (await view.read(`health/checks/${id}`)).some(isMaintenance));
      if (!isKnown) return ['warning', told.notRetired(name)];
    }
    await view.read(`agent/service/deregister/${id}`, {}, { method: 'PUT' });
    view.local.isRemoved = true;
    return ['passing', told.unwatched(name)];
  });
}
