// The overview: what is wrong and why, all nodes, the last 24 hours, and the servers.

import { Failure, isAnonymous } from '../api.js';
import { h } from '../dom.js';
import { census, icon, kindOf, rollouts } from '../kinds.js';
import { STATUSES, announce, brief, historyNote, logIn, none, short, silence, since, status, table } from '../parts.js';
import { partial, unseen } from '../states.js';
import { counted, exact, number, say, span, titles } from '../text.js';
import { day } from './day.js';
import { leader } from './lists.js';
import { BY_KIND, grouping, map } from './map.js';
import { choicesOf, silenceButton, silences } from './silences.js';

/** Matches a duration of a second or more in Go's format, but not `1.5ms`. */
const LATE = /[1-9][\d.]*s/;

/** Maximum number of problems on the page. */
const MOST = 500;

/** @typedef {import('../main.js').View} View */

/** @param {View} view @returns {import('../main.js').Page} */
export default function overview(view) {
  const numbers = (/** @type {'services' | 'nodes'} */ kind, /** @type {any} */ data) => {
    const counts = data[titles[kind]];
    const all = STATUSES.reduce((sum, name) => sum + (counts[name] ?? 0), 0);
    const bad = STATUSES.filter((name) => name !== 'passing' && counts[name]);
    return h(
      'li',
      { class: 'card', key: kind },
      h('a', { href: view.link([view.dc, kind]), class: 'big' }, counted(all, kind.slice(0, -1))),
      bad.map((name) => h('a', { key: name, href: view.link([view.dc, kind], { status: name }) }, status(name, `${number(counts[name])} ${titles[name] ?? name}`))),
      all > 0 && !bad.length && (data.Hidden || view.frozen ? h('span', { class: 'dim' }, say.noneKnown) : status('passing', 'all passing')),
      // A map by kind has these numbers itself.
      kind === 'nodes' && data.Map?.By !== BY_KIND && h('span', { class: 'legend' }, census(data).map(([name, text]) => h('a', { key: name, href: view.link([view.dc, kind], { filter: `kind:${name}` }) }, icon(name, true), text))),
    );
  };

  return {
    title: titles.overview,
    menu: 'overview',
    path: 'internal/ui/overview',
    query: { by: grouping() || 'auto', limit: view.query.get('problems') === 'all' ? MOST : undefined },
    every: 10_000,
    // `more` takes seconds if the leader has just been lost. Some tokens may not read it.
    early: true,
    async more() {
      const [health, members] = await Promise.all([view.frozen ? null : autopilot(view), view.read('internal/ui/list/servers').catch(nothing)]);
      return { health, members };
    },
    draw(data, more) {
      if (!STATUSES.some((name) => data.Nodes[name])) return unseen(view);
      const { critical, warning } = data.Checks;
      announce(`${counted(critical, 'critical check')}, ${counted(warning, 'warning')}`, true);
      const past = data.Day
        ? day(data.Day, data.Hidden || view.frozen, view)
        : h('section', { 'aria-labelledby': 'day', key: 'day' }, h('h2', { id: 'day' }, say.lastDay), historyNote(false));
      return [
        data.Hidden && partial(),
        isAnonymous() && h('p', { class: 'dim', key: 'anonymous' }, say.notLoggedIn, ' ', h('button', { type: 'button', class: 'quiet', onclick: () => logIn(view) }, 'Log in')),
        h(
          'section',
          { 'aria-labelledby': 'problems', key: 'problems' },
          h('h2', { id: 'problems' }, 'Problems', data.ProblemCount > 0 && [' ', h('span', { class: 'badge' }, number(data.ProblemCount))]),
          data.ProblemCount === 0
            ? data.Hidden || view.frozen ? h('p', { class: 'card dim' }, say.noneSeen) : h('p', { class: 'card' }, status('passing', say.allPass))
            : h('div', { class: 'card flush' }, table('Problems', ['Affected', 'Status', 'Since', 'Cause', h('span', { class: 'hidden' }, 'Action')], data.Problems, keyOf, (one) => problem(one, data, view), { class: 'rows problems' })),
          data.ProblemCount > data.Problems.length && h('p', { class: 'dim' }, say.latest(data.Problems.length, data.ProblemCount), ' ', data.Problems.length < MOST && h('a', { href: view.link([view.dc, 'overview'], { problems: 'all' }) }, say.allProblems)),
        ),
        silences(data.Silences, view),
        rollouts(data.Rollouts, view),
        h('ul', { class: 'numbers', key: 'numbers' }, numbers('services', data), numbers('nodes', data)),
        data.Map && map(data, view),
        past,
        more && servers(more, data.RemoteBoardsByVersion, view),
      ];
    },
  };
}

/** @param {unknown} error */
function nothing(error) {
  if (error instanceof Failure) return null;
  throw error;
}

/** What the leader knows about the servers. If one of them is unhealthy, the answer has the status 429. @param {View} view */
async function autopilot(view) {
  try {
    return await view.read('operator/autopilot/health');
  } catch (error) {
    nothing(error);
    const { status, message } = /** @type {Failure} */ (error);
    return status === 429 && message.startsWith('{') ? JSON.parse(message) : null;
  }
}

const keyOf = (/** @type {any} */ one) => [one.Kind, one.ServiceName, one.Name, one.Status, one.Silenced, one.Kind === 'check' && one.ServiceName ? '' : one.Nodes[0], one.Output].join(' ');

/** The cells of a problem. @param {any} one @param {any} data the overview @param {View} view */
function problem(one, data, view) {
  const node = (/** @type {string} */ name) => h('a', { key: name, href: view.link([view.dc, 'nodes', name]) }, short(name));
  const service = (/** @type {string} */ name) => h('a', { key: name, href: view.link([view.dc, 'services', name]) }, short(name));
  const joined = (/** @type {any[]} */ parts, /** @type {number} */ all) => [parts.map((part, at) => [at > 0 && ', ', part]), all > parts.length && say.others(all - parts.length)];
  const nodes = joined(one.Nodes.map(node), one.NodeCount);
  const site = one.Offline && h('a', { href: view.link([view.dc, 'boards'], { site: one.Site }) }, 'Site ', short(one.Site));
  const [own] = one.Services;
  const word = one.Silenced ? say.silenced : one.Kind === 'failed' ? say.nodeFailed : one.Kind === 'registration' && say.cannotRegister;
  const silent = one.Kind === 'check' ? silence(one) : one.Kind === 'failed' && !one.Output && say.failedCause;
  const choices = choicesOf(one);
  const canSilence = data.Day && choices.length > 0 && one.Status !== 'maintenance' && one.Kind !== 'no-leader';
  return [
    h('div', { class: 'name' }, icon(one.ServiceName ? 'service' : one.NodeCount === 1 ? kindOf(data, one.Nodes[0]) : 'nodes'), h('strong', null, one.Offline ? site : one.ServiceName ? service(one.ServiceName) : one.NodeCount > 2 ? counted(one.NodeCount, 'node') : one.NodeCount ? nodes : say.cluster)),
    status(one.Status, word),
    since(one.Since, view.now(), one.Registered),
    [
      one.Silenced && !one.Name && say.kinds.has(one.Kind) && h('p', null, h('strong', null, say.kinds.get(one.Kind))),
      one.Offline ? h('p', null, nodes) : (one.Name || one.ServiceName || one.NodeCount > 2) && h('p', null, one.Name && h('strong', null, short(one.Name)), (one.ServiceName || one.NodeCount > 2) && [' on ', nodes], one.Kind === 'check' && one.ServiceName && own?.Healthy < own?.Instances && h('span', { class: 'dim' }, ' · ', say.healthy(own.Healthy, own.Instances))),
      silent ? h('p', null, silent) : one.Output && h('p', null, brief(view, keyOf(one), one.Output, !['check', 'maintenance'].includes(one.Kind))),
      !one.ServiceName && one.ServiceCount > 0 && h('p', { class: 'affected' }, h('span', { class: 'dim' }, say.affected(one.ServiceCount, one.Down), ' '), joined(one.Services.map((/** @type {any} */ each) => h('span', { key: each.Name }, service(each.Name), ' ', h('span', { class: 'dim' }, say.healthy(each.Healthy, each.Instances)))), one.ServiceCount)),
      one.Silenced && h('p', { class: 'dim' }, say.silencedUntil(exact(one.Silenced))),
    ],
    canSilence && silenceButton(choices, view, 'quiet'),
  ];
}

/** The servers as their leader knows them or, without a leader, as gossip does. @param {any} more @param {any} remoteBoards by version @param {View} view */
function servers({ health: known, members }, remoteBoards, view) {
  const rows = (!view.frozen && known?.Servers) || members?.Rows.filter((/** @type {any} */ one) => one.Server).map((/** @type {any} */ one) => ({ ...one, Healthy: one.Alive })) || [];
  if (!rows.length) return null;
  const notes = [
    (members?.HeldBack ?? []).map((/** @type {any} */ one) => h('p', { key: one.Feature }, say.heldBack(one.Feature, one.Needs), ' ', nodeLinks(one.Servers, view))),
    versions([members?.NodesByVersion ?? {}, remoteBoards ?? {}], view),
  ];
  // A single server that leads has nobody to be in sync with.
  if (rows.length === 1 && rows[0].Healthy && !view.frozen) return notes;
  const last = Math.max(...rows.map((/** @type {any} */ one) => one.LastIndex ?? 0));
  const version = (/** @type {any} */ one) => members?.Rows.find((/** @type {any} */ member) => member.Name === one.Name)?.Version || one.Version;
  return h(
    'section',
    { 'aria-labelledby': 'servers', key: 'servers' },
    h('div', { class: 'head' }, h('h2', { id: 'servers' }, 'Server quorum'), !view.frozen && known && h('span', { class: 'dim' }, say.tolerance(known.FailureTolerance))),
    table('Servers', ['Server', 'Raft', 'Version', 'Last contact', 'Log'], rows, (one) => one.Name, (one) => [
      [h('a', { href: view.link([view.dc, 'nodes', one.Name]) }, short(one.Name)), one.Leader && leader()],
      // This is not the status of its node, whose checks may fail. Gossip only knows whether a server is alive.
      one.Healthy ? (one.StableSince ? 'in sync' : 'alive') : status('critical', one.StableSince ? say.unhealthy(span(view.now() - Date.parse(one.StableSince))) : say.nodeFailed),
      version(one),
      one.Leader || !one.LastContact || one.LastContact.startsWith('-') ? none() : LATE.test(one.LastContact) ? status('warning', one.LastContact.replace(/(\.\d)\d+/, '$1')) : h('span', { class: 'fixed' }, one.LastContact.replace(/\.\d+/, '')),
      one.LastIndex ? say.behind(last - one.LastIndex) : none(),
    ], { class: 'rows servers' }),
    notes,
  );
}

/** @param {string[]} names @param {View} view */
const nodeLinks = (names, view) => names.map((name, at) => [at > 0 && ', ', h('a', { href: view.link([view.dc, 'nodes', name]) }, short(name))]);

/** Which version runs where. Nodes are named only if versions differ. @param {Record<string, {Count: number, Names: string[]}>[]} sources @param {View} view */
function versions(sources, view) {
  const all = [...new Set(sources.flatMap((source) => Object.keys(source)))].sort();
  return all.length > 0 && h('p', { class: 'dim', key: 'versions' }, say.versions, ' ', all.map((version, at) => {
    const groups = sources.flatMap((source) => source[version] ?? []);
    const names = groups.flatMap((group) => group.Names);
    const count = groups.reduce((sum, group) => sum + group.Count, 0);
    return [at > 0 && '; ', version, ' ', all.length > 1 ? ['on ', nodeLinks(names, view), count > names.length && say.others(count - names.length)] : say.onNodes(count)];
  }));
}
