// One service, or one of its instances: its DNS name, checks, changes and intentions.

import { Failure, agent, chosen, isAnonymous } from '../api.js';
import { h } from '../dom.js';
import { action, axis, beginning, brief, historyBar, changes, checkName, copied, dnsName, facts, historyNote, instability, item, listed, output, profile, prose, registrationProblem, section, severity, short, silence, since, firstRows, hasFailed, health, status, statusOf, table, tags, worst } from '../parts.js';
import { unseen } from '../states.js';
import { say, titles } from '../text.js';
import { formerHistory, historySection, isKept, readHistory } from './history.js';
import { choice, readSilences, same, silenceButton, silences } from './silences.js';

/** Serf's status of a member that is alive. */
const ALIVE = 1;
/** Maximum number of nodes whose own checks are dated. */
const DATED = 50;
/** Milliseconds until gossip is asked again whether registrations are refused. */
const REFRESH = 15_000;
/** Number of failing instances that are open at first. */
const OPEN = 3;
/** Number of changes that are shown at first. */
const CHANGES = 5;
/** The mark of a watched host, and the ID of its check. A service that an agent watches for the form has its target in this metadata. */
export const WATCH = 'lictor-watch';
export const INTERVAL = 'lictor-watch-interval';

/** How an instance is watched, if it is. `agent` is empty if the servers check it. @param {any} instance @returns {{agent: string, target: string, interval: string, check?: any} | undefined} */
export function watchOf({ Node: node, Service: own, Checks: checks }) {
  const check = node.Meta?.[WATCH] && checks.find((/** @type {any} */ one) => one.CheckID === WATCH && one.ServiceID === own.ID);
  if (check) return { agent: '', target: check.Definition.HTTP ?? check.Definition.TCP, interval: check.Definition.Interval ?? '', check };
  return own.Meta?.[WATCH] && { agent: node.Node, target: own.Meta[WATCH], interval: own.Meta[INTERVAL] ?? '' };
}

/** Says who watches an instance, with a link to the form. @param {any} one @param {import('../main.js').View} view */
export function watchLine(one, view) {
  const watch = watchOf(one);
  const { ID: id, Service: name } = one.Service;
  const href = view.link([view.dc, 'watch', name], id === name ? {} : { id });
  return watch && h('p', { key: `watch ${one.Node.Node} ${id}` }, say.watched(watch.agent, watch.interval), ' ', h('code', null, watch.target), ' ', !agent.readOnly && h('a', { class: 'button', href }, 'Change'));
}

/** Changes of checks. `null`: the servers store no history. @param {Promise<any>} read */
export const historyOrNull = (read) =>
  read.catch((error) => {
    if (error instanceof Failure && error.status === 501) return null;
    throw error;
  });

/**
 * @param {import('../main.js').View} view
 * @param {string} name
 * @param {{node: string, id: string}} [only] one instance
 * @param {string} [opened] the section that the address names
 * @returns {import('../main.js').Page}
 */
export default function service(view, name, only, opened) {
  const here = (/** @type {any} */ one) => !only || (one.Node.Node === only.node && one.Service.ID === only.id);
  return {
    title: only ? only.id : name,
    menu: 'services',
    up: [[view.link([view.dc, 'services']), titles.services], ...(only ? [/** @type {[string, any]} */ ([view.link([view.dc, 'services', name]), short(name)])] : [])],
    path: `health/service/${encodeURIComponent(name)}`,
    every: REFRESH,
    async more(all) {
      // There may be thousands of members. Only the buttons for instances on failed nodes need them.
      const lives = (/** @type {any} */ one) => one.Checks.some((/** @type {any} */ check) => check.CheckID === 'serfHealth' && check.Status !== 'critical');
      // Instances also fail with the checks of their nodes.
      const failing = all.filter((/** @type {any} */ one) => here(one) && (only || one.Checks.some((/** @type {any} */ check) => check.Status !== 'passing')));
      const [own, ofNodes, members, findings, rules, row, past, quiet] = await Promise.all([
        historyOrNull(view.read('health/transitions', { service: name, registrations: 1, stale: '1' })),
        failing.length ? historyOrNull(view.read('health/transitions', { node: failing.slice(0, DATED).map((/** @type {any} */ one) => one.Node.Node), registrations: 1, stale: '1' })) : [],
        view.dc !== agent.dc || all.filter(here).every(lives) ? null : view.read('agent/members').catch(() => null),
        view.read('internal/ui/list/findings', { registrations: 1, stale: '1' }).then(({ Findings }) => Findings, () => []),
        only ? null : concerning(view, name),
        only ? null : listed(view, 'services', name),
        only ? null : readHistory(view, { service: name }),
        readSilences(view),
      ]);
      const history = own && [...own, ...(ofNodes ?? []).filter((/** @type {any} */ one) => !one.ServiceID)].sort((a, b) => b.UnixMillis - a.UnixMillis);
      return { history, members, findings, rules, row, past, quiet };
    },
    draw(all, { history, members, findings, rules, row, past, quiet }) {
      const instances = all.filter(here).map((/** @type {any} */ one) => ({ ...one, status: worst(one.Checks, one.Service.ID), isOld: Boolean(refusal(one, findings)) }));
      instances.sort((/** @type {any} */ a, /** @type {any} */ b) => severity(b.status) - severity(a.status) || a.Node.Node.localeCompare(b.Node.Node));
      const isGone = (/** @type {any} */ one) => !one.Node.Meta?.[WATCH] && members?.every((/** @type {any} */ member) => member.Name !== one.Node.Node || member.Status !== ALIVE);
      if (!instances.length) return [isAnonymous() ? unseen(view) : h('p', { class: 'notice' }, say.gone(only ? only.id : name, agent.hasAcls)), formerHistory(past, view)];
      const dns = dnsName(view, 'service', name);
      const dig = dns && agent.dns && `dig @${agent.dns.replace(/:\d+$/, '').replace(/[[\]]/g, '')} -p ${agent.dns.split(':').pop()} ${dns} SRV`;
      const known = history?.filter((/** @type {any} */ one) => one.From && (!only || instances.some((/** @type {any} */ own) => own.Node.Node === one.Node && ['', own.Service.ID].includes(one.ServiceID))));
      const healthy = instances.filter((/** @type {any} */ one) => ['passing', 'warning'].includes(one.status)).length;
      // A service only counts as down if none of its instances is healthy.
      const most = instances[0].status;
      const refused = instances.map((/** @type {any} */ one) => refusal(one, findings)).filter(Boolean);
      const level = (healthy && healthy < instances.length) || (refused.length && most === 'passing') ? 'warning' : most;
      const checks = instances.flatMap((/** @type {any} */ one) => one.Checks).filter((/** @type {any} */ check) => check.ServiceID && statusOf(check) !== 'maintenance');
      const targets = [...new Set(['', ...checks.map((/** @type {any} */ check) => check.Name || check.CheckID)])].map((Problem) => ({ Node: only?.node, Service: name, Problem }));
      return [
        h('p', { class: 'lead' }, only ? [status(level, refused.length && most), h('span', null, say.instanceOf(name))] : row?.Unknown || row?.Status === 'maintenance' ? health(row.Status, row.Healthy, row.Instances, row.Unknown) : refused.length ? status(level, say.healthy(healthy, instances.length)) : health(level, healthy, instances.length), refused.length > 0 && h('span', { class: 'dim' }, say.lastKnown), dashboard(name, view.dc), quiet && h('span', { class: 'actions' }, silenceButton(targets.map(choice), view))),
        refused.length > 0 && h('p', { class: 'notice', key: 'refused' }, prose(refused[0]), refused.length > 1 && say.others(refused.length - 1)),
        silences(quiet?.filter((/** @type {any} */ one) => same(one.Service, name) && (!only || !one.Node || same(one.Node, only.node))), view),
        instances.filter(watchOf).slice(0, OPEN).map((/** @type {any} */ one) => watchLine(one, view)),
        profile(null, { 'DNS name': dns ? copied(dns) : say.noDns, 'Look it up': dig && copied(dig) }),
        section('instances', only ? 'Checks' : 'Instances', firstRows(instances, 'instances', view, (rows) => rows.map((one, at) => instance(one, history, view, name, Boolean(only), Boolean(only) || (at < OPEN && one.status === 'critical'), isGone(one)))), { open: true }),
        !only && historySection(past, view),
        // The history of a service has the same, with the durations.
        (only || !isKept(past)) && section('changes', 'Changes', known ? [known.length ? changes(view, known, (one) => [h('strong', null, checkName(one)), ' on ', short(one.Node)], CHANGES) : h('p', { class: 'dim' }, say.noChanges), historyNote(true)] : historyNote(false), { open: true }),
        rules && (rules.length > 0 || opened === 'intentions') && section('intentions', titles.intentions, rules.length ? intentionTable(view, rules) : h('p', { class: 'dim' }, say.noIntentionsHere), { open: true }),
      ];
    },
  };
}

/** The intentions for connections to a service and from it, or null if they are not known. @param {import('../main.js').View} view @param {string} name */
async function concerning(view, name) {
  // The servers would take the first part of such a name for a namespace.
  if (name.includes('/') || view.local.mayNotAsk) return null;
  try {
    const sides = await Promise.all(['destination', 'source'].map((by) => view.read('connect/intentions/match', { by, name, stale: '1' })));
    const all = sides.flatMap((found) => Object.values(found)[0] ?? []);
    return [...new Map(all.map((one) => [one.ID, one])).values()].sort(byPrecedence);
  } catch (error) {
    // The agent logs each refusal, so one is enough.
    view.local.mayNotAsk = error instanceof Failure && error.status === 403;
    return null;
  }
}

/** The source and the destination of an intention, with their namespaces unless these are the default one. @param {any} one */
export const ends = (one) => ['Source', 'Destination'].map((end) => (one[`${end}NS`] === 'default' ? '' : `${one[`${end}NS`]}/`) + one[`${end}Name`]);

/** Sorts intentions, the strongest first. @param {any} a @param {any} b */
export const byPrecedence = (a, b) => b.Precedence - a.Precedence || a.SourceName.localeCompare(b.SourceName) || a.DestinationName.localeCompare(b.DestinationName);

/** Intentions as a table. @param {import('../main.js').View} view @param {any[]} all */
export const intentionTable = (view, all) =>
  firstRows(all, 'intentions', view, (rows) => table(titles.intentions, ['Source → destination', 'Action', 'Precedence', 'Description'], rows, (one) => one.ID, (one) => [
    h('a', { href: view.link([view.dc, 'intentions', one.ID]) }, short(ends(one)[0]), ' → ', short(ends(one)[1])),
    status(one.Action === 'allow' ? 'passing' : 'critical', one.Action),
    [h('span', { class: 'unit' }, 'precedence '), one.Precedence],
    short(one.Description ?? ''),
  ], { class: 'rows intentions' }));

/** Says so if the servers refuse what the agent of an instance tells them, for example because its token was deleted. @param {any} one @param {any[]} findings of members whose registrations fail */
function refusal({ Node: node, Service: own, Checks: checks }, findings) {
  const has = (/** @type {any} */ { Omitted, Services, Checks }) => Omitted || Services.includes(own.ID) || checks.some((/** @type {any} */ check) => Checks.includes(check.CheckID));
  // The leader registers the service of a server, and needs no token for it.
  const found = own.Service !== 'consul' && findings.find((one) => one.Node === node.Node && (!one.Denied || has(one.Denied)));
  const problem = found ? found.Text : registrationProblem(checks);
  return problem && `${node.Node}: ${problem}`;
}

/**
 * @param {any} one
 * @param {any[] | null} history
 * @param {import('../main.js').View} view
 * @param {string} name
 * @param {boolean} isAlone whether the page only has this instance
 * @param {boolean} open whether it is open at first
 * @param {boolean} isGone whether its node has no live agent, which would register it again
 */
function instance(one, history, view, name, isAlone, open, isGone) {
  const { Node: node, Service: own, Checks: checks } = one;
  const address = own.Address || node.Address;
  const shown = address.includes(':') ? `[${address}]` : address;
  const changed = history?.filter((change) => change.Node === node.Node && ['', own.ID].includes(change.ServiceID));
  const begin = beginning(changed ?? [], view.now());
  const { Passing: passing = 1, Warning: warning = 1 } = own.Weights ?? {};
  const last = changed?.find((change) => statusOf({ CheckID: change.CheckID, Status: change.To }) === one.status);
  return item(view, `${node.Node} ${own.ID}`, open, [one.isOld && one.status === 'passing' ? lastKnown(one.status) : status(one.status), h('span', { class: 'grow' }, h('strong', null, short(own.ID)), h('span', { class: 'dim' }, ' on '), short(node.Node)), h('code', null, own.Port ? `${shown}:${own.Port}` : shown), since(last?.UnixMillis ?? 0, view.now(), last?.From === '' && one.status !== 'passing')], () => [
    hasFailed(checks) && h('p', { class: 'dim' }, say.deadNode),
    history && axis(begin, view.now()),
    [...checks].sort((a, b) => severity(b.Status) - severity(a.Status)).map((/** @type {any} */ check) => checkRow(check, history, begin, isAlone, view, hasFailed(checks) || one.isOld)),
    facts({
      Node: h('a', { href: view.link([view.dc, 'nodes', node.Node]) }, short(node.Node)),
      Instance: !isAlone && h('a', { href: view.link([view.dc, 'services', name, 'instances', node.Node, own.ID]) }, short(own.ID)),
      Weights: (isAlone || passing !== 1 || warning !== 1) && `${passing} passing, ${warning} warning`,
      Tags: own.Tags?.length ? tags(own.Tags) : null,
    }, own.Meta),
    isGone && h('p', null, action('Deregister', say.removeInstance(node.Node, own.ID), () => view.read('catalog/deregister', {}, { method: 'PUT', body: { Datacenter: view.dc, Node: node.Node, ServiceID: own.ID } }), view)),
  ]);
}

/** A check with its history. @param {any} check @param {any[] | null | undefined} history @param {number} begin of its bar @param {boolean} isAlone whether its output is also shown if it passes @param {import('../main.js').View} view @param {boolean} isOld whether its node does not answer, or cannot register */
function checkRow(check, history, begin, isAlone, view, isOld) {
  const own = history?.filter((change) => change.Node === check.Node && change.CheckID === check.CheckID) ?? [];
  const silent = silence(check);
  return h(
    'div',
    { class: 'check', key: check.CheckID },
    h('div', { class: 'line' }, h('span', { class: 'grow' }, checkStatus(check, isOld), ' ', h('strong', null, checkName(check)), ' ', own.length > 0 && h('span', { class: 'dim' }, own[0].From && 'for ', since(own[0].UnixMillis, view.now(), !own[0].From && check.Status !== 'passing')), ' ', instability(own, view.now())), own.length > 0 && historyBar(own, begin, view.now(), isOld && check.CheckID !== 'serfHealth')),
    check.Notes && h('p', { class: 'dim' }, short(check.Notes)),
    silent ? h('p', null, silent) : (isAlone || check.Status !== 'passing') && (check.CheckID === 'serfHealth' ? h('p', null, brief(view, `${check.Node} ${check.CheckID}`, check.Output, true)) : output(check.Output)),
  );
}

/** The status of a check. That of a node that does not answer is only what was last known. @param {any} check @param {boolean} isOld */
export const checkStatus = (check, isOld) => (isOld && check.CheckID !== 'serfHealth' ? lastKnown(check.Status) : status(statusOf(check)));

/** A status that may be out of date. @param {string} name */
const lastKnown = (name) => h('span', { class: 'status dim' }, `${name}, ${say.lastKnown}`);

/** A link to the user's own dashboard of a service, if the settings have one. @param {string} name @param {string} dc */
function dashboard(name, dc) {
  const template = chosen.get('dashboard');
  if (!/^https?:\/\//.test(template)) return null;
  /** @type {Record<string, string>} */
  const values = { 'Service.Name': name, Datacenter: dc };
  const address = template.replace(/\{\{\s*([\w.]+)\s*\}\}/g, (_, /** @type {string} */ key) => encodeURIComponent(values[key] ?? ''));
  return h('a', { href: address, target: '_blank', rel: 'noopener noreferrer' }, 'Open dashboard');
}
