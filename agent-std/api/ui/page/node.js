// One node: its profile, its checks with their history, its services, and the buttons that act on it.

import { Failure, agent } from '../api.js';
import { h } from '../dom.js';
import { KINDS, icon, kindOf, readings, release, reported, reports, restarts, update } from '../kinds.js';
import { MAINTENANCE, action, axis, beginning, brief, historyBar, changes, checkName, copied, denials, dnsName, facts, hasFailed, historyNote, instability, isExpected, item, listed, nodeStatus, output, profile, prose, registrationProblem, section, severity, short, silence, since, firstRows, status, statusOf, table, tags, worst } from '../parts.js';
import { failed } from '../states.js';
import { milliseconds, number, say, titles } from '../text.js';
import { formerHistory, historySection, isKept, readHistory } from './history.js';
import { leader } from './lists.js';
import { checkStatus, historyOrNull, watchLine } from './service.js';
import { choice, names, readSilences, same, silenceButton, silences } from './silences.js';

/** Sections of this page by their names in the URLs of Consul's UI. @type {Record<string, string>} */
const SECTIONS = { 'service-instances': 'services', services: 'services', 'lock-sessions': 'sessions', sessions: 'sessions', 'round-trip-time': 'trips', rtt: 'trips', metadata: 'metadata' };
/** Serf's status of a member that does not answer. */
const FAILED = 4;
/** Number of nearest nodes in the list. */
const NEAREST = 20;
/** Milliseconds until the history and the silences are read again. The leader writes them apart from the node. */
const REFRESH = 10_000;

/**
 * @param {import('../main.js').View} view
 * @param {string} name
 * @param {string} [tab] the section that the URL names
 * @returns {import('../main.js').Page}
 */
export default function node(view, name, tab) {
  const own = encodeURIComponent(name);
  const opened = SECTIONS[tab ?? ''];
  // Other programs link to nodes by their IDs.
  if (/^[0-9a-f]{8}-[0-9a-f-]{27}$/i.test(name)) {
    view.read('internal/ui/list/nodes', { q: name, stale: '1' }).then(({ Rows: [found] }) => {
      if (!found || found.ID.toLowerCase() !== name.toLowerCase()) return;
      history.replaceState(history.state, '', view.link([view.dc, 'nodes', found.Name]));
      view.reload();
    }, () => {});
  }

  /** Reads what a section needs when it is opened. @param {string} id @param {() => Promise<any>} read */
  const when = (id, read) => ({
    open: opened === id,
    ontoggle: (/** @type {Event} */ event) => {
      // After an error, opening the section again repeats the request.
      if (!(/** @type {HTMLDetailsElement} */ (event.target).open) || (view.local[id] && !(view.local[id] instanceof Error))) return;
      read().then((found) => {
        view.local[id] = found;
        view.draw();
      }, (error) => {
        view.local[id] = error;
        view.draw();
      });
    },
  });
  const loaded = (/** @type {string} */ id, /** @type {(found: any) => any} */ draw) => {
    const found = view.local[id];
    if (!found) return h('p', { class: 'dim' }, '…');
    return found instanceof Error ? h('p', { class: 'notice' }, h('code', null, found.message)) : draw(found);
  };

  return {
    title: name,
    menu: 'nodes',
    up: [[view.link([view.dc, 'nodes']), titles.nodes]],
    path: `internal/ui/node/${own}`,
    every: REFRESH,
    absent: true,
    async more(data) {
      if (!data) return { past: await readHistory(view, { node: name }) };
      const health = data.Checks.find((/** @type {any} */ check) => check.CheckID === 'serfHealth');
      // A remote board may still be a failed member from the time when it gossiped.
      const isRemote = health?.Type === 'remote';
      const lives = health && !hasFailed([health]);
      const place = (/** @type {string} */ name) => view.read(`coordinate/node/${encodeURIComponent(name)}`, { stale: '1' }).catch(() => []);
      // Only nodes with an agent have network coordinates.
      const isOther = lives && !isRemote && data.Node !== agent.node && view.dc === agent.dc;
      const [history, leads, members, [there], [here], member, unapplied, row, device, board, past, quiet, denied] = await Promise.all([
        historyOrNull(view.read('health/transitions', { node: data.Node, registrations: 1, stale: '1' })),
        view.read('status/leader').catch(() => ''),
        // There may be thousands of members. Only the buttons for failed nodes need them.
        lives || view.dc !== agent.dc ? null : view.read('agent/members').catch(() => null),
        isOther ? place(data.Node) : [],
        isOther ? place(agent.node) : [],
        health && !isRemote && view.read('internal/ui/list/servers', { node: data.Node }).then(({ Rows: [found] }) => found, () => null),
        // Settings that were reloaded and have no effect yet. An agent only knows its own.
        data.Node === agent.node && view.dc === agent.dc ? view.read('agent/self').then(({ Stats }) => Stats.agent?.restart_needed_for, () => '') : '',
        listed(view, 'nodes', data.Node),
        data.Meta?.device && listed(view, 'devices', data.Node),
        isRemote && listed(view, 'boards', data.Node),
        readHistory(view, { node: data.Node }),
        readSilences(view),
        denials(view, [['node', data.Node]], [['operator']]),
      ]);
      const kind = kindOf(row, data.Node) ?? (device ? (data.Meta.device === 'mqtt' ? 'mqtt' : 'sleeping') : data.Meta?.firmware && 'board');
      const [controls, plots, drawCrashes] = await Promise.all([
        kind === 'board' && view.load('board').then((module) => module?.default(view, data.Node)),
        ['board', 'sleeping', 'mqtt'].includes(kind) && view.load('plots').then((module) => module?.default(view, data.Node)),
        kind === 'board' && view.load('crashes').then((module) => module?.default(view, data.Node)),
      ]);
      return { kind, controls, plots, drawCrashes, history, leads, members, member, unapplied, row, device, past, quiet, denied, remote: board?.Remote, away: here && there?.Segment === here.Segment && distance(here.Coord, there.Coord) };
    },
    draw(data, { kind, controls, plots, drawCrashes, history, leads, members, member, unapplied, row, device, past, quiet, denied, remote, away }) {
      if (!data) return [failed(new Failure(404, ''), '', view, this), formerHistory(past, view)];
      const isDead = hasFailed(data.Checks);
      const isNew = data.Checks.some(isExpected);
      // Consul's servers do not write this into the catalog, so gossip counts too.
      const problem = !isDead && (member?.Problem || registrationProblem(data.Checks));
      const isUnchecked = kind === 'watched' && Boolean(row?.Findings);
      const level = (/** @type {string} */ name) => ((problem || isUnchecked) && name === 'passing' ? 'warning' : name);
      const trouble = member?.Trouble || row?.Findings?.join('; ') || problem;
      const checks = [...data.Checks].sort((a, b) => severity(statusOf(b)) - severity(statusOf(a)) || a.Name.localeCompare(b.Name));
      const leading = data.Services.some((/** @type {any} */ one) => one.Service === 'consul' && [`${data.Address}:${one.Port}`, `[${data.Address}]:${one.Port}`].includes(leads));
      const isDevice = kind === 'mqtt' || kind === 'sleeping';
      const isMember = !remote && !isNew && data.Checks.some((/** @type {any} */ one) => one.CheckID === 'serfHealth');
      const begin = beginning(history ?? [], view.now());
      const dns = dnsName(view, 'node', data.Node);
      const network = { 'DNS name': dns ? copied(dns) : say.noDns, Address: data.Address && h('code', null, short(data.Address)) };
      const isOld = isDead || problem || device?.Last;
      const ofBoard = controls && controls(data, view);
      const room = Object.entries(data.Meta ?? {}).find(([key]) => key.toLowerCase() === 'room')?.[1];
      const site = data.Meta?.site && h('a', { href: view.link([view.dc, kind === 'board' ? 'boards' : 'nodes'], { site: data.Meta.site }) }, short(data.Meta.site));
      return [
        h('p', { class: 'lead' }, nodeStatus({ Status: row?.Findings && !isDead ? row.Status : level(worst(checks)), Failed: isDead, NeverJoined: isNew, Problem: problem, Restarting: row?.Restarting }), KINDS[kind] && h('span', { class: 'dim' }, icon(kind, true), KINDS[kind][0]), leading && leader(), isOld && (isDevice || kind === 'board') && h('span', { class: 'dim' }, say.oldValues), h('span', { class: 'actions' }, isKept(past) && silenceButton(targets(data, past).map(choice), view), kind === 'board' ? ofBoard?.buttons : !isDevice && buttons(data, members, denied, view))),
        ofBoard?.reasons,
        kind === 'watched' && data.Services.map((/** @type {any} */ Service) => watchLine({ Node: data, Service, Checks: data.Checks }, view)),
        trouble && h('p', { class: 'notice', key: 'trouble' }, prose(trouble)),
        unapplied && h('p', { class: 'notice', key: 'unapplied' }, say.unapplied(unapplied)),
        silences(quiet?.filter((/** @type {any} */ one) => (one.Node ? names(one.Node, data.Node, data.Meta?.site) : !one.Service || data.Services.some((/** @type {any} */ own) => same(one.Service, own.Service)))), view),
        profile(kind === 'board' && !isNew ? boardFacts(data) : isDevice ? deviceFacts(data, device, view) : null, { Room: room, Site: site, ...network, Connection: remote && say.remoteFrom(remote.Source), Heartbeat: remote && `every ${remote.Interval} s`, Version: remote ? short(`lictor ${remote.Version}`) : member?.Version, 'Round trip': away && say.distance(milliseconds(away)), Gateway: isDevice && data.Meta.gateway, Broker: isDevice && data.Meta.broker }),
        !isNew && section('checks', ['Checks ', badge(checks.length)], checks.length ? [(isDead || problem) && h('p', { class: 'dim' }, isDead ? say.deadNode : say.outdatedNode), history && axis(begin, view.now()), firstRows(checks, 'checks', view, (rows) => rows.map((one) => check(one, history, begin, view, isDead || isUnchecked || Boolean(problem)))), historyNote(history !== null)] : h('p', { class: 'dim' }, say.noChecks), { open: true, class: isDead || problem ? 'section outdated' : 'section' }),
        plots,
        drawCrashes && drawCrashes(),
        historySection(past, view),
        data.Services.length > 0 && section('services', ['Services ', badge(data.Services.length)], firstRows(data.Services, 'services', view, (rows) => table('Services', ['Service', 'Status', 'Instance', 'Port', 'Tags'], rows, (one) => one.ID, (one) => [
          h('a', { href: view.link([view.dc, 'services', one.Service]) }, short(one.Service)),
          status(level(worst(data.Checks.filter((/** @type {any} */ check) => [one.ID, ''].includes(check.ServiceID)), one.ID))),
          h('a', { href: view.link([view.dc, 'services', one.Service, 'instances', data.Node, one.ID]) }, short(one.ID)),
          h('span', { class: 'fixed' }, one.Port || '–'),
          tags(one.Tags),
        ], { class: 'rows instances' })), { open: true }),
        ((!isDevice && !isNew && kind !== 'watched') || opened === 'sessions') && section('sessions', 'Sessions', loaded('sessions', (found) => sessions(found, view)), when('sessions', () => view.read(`session/node/${own}`))),
        (isMember || opened === 'trips') && section('trips', 'Round-trip times', loaded('trips', (found) => trips(found, data.Node, view)), when('trips', () => view.read('coordinate/nodes', { stale: '1' }))),
        data.Node !== agent.node && !agent.readOnly && isMember && kind !== 'board' && section('maintenance', 'Maintenance', [h('p', null, say.maintenance), h('p', null, copied('lictor maint -enable -reason="…"')), h('p', null, copied('lictor maint -disable'))]),
        section('metadata', 'Metadata', facts({ ID: data.ID }, data.TaggedAddresses, data.Meta), { open: opened === 'metadata' }),
        // Its gateway would register a device again.
        isDevice && !agent.readOnly && section('remove', 'Remove this device', [h('p', null, kind === 'mqtt' ? say.removeMqtt : say.removeSleeping), dns && copied(`lictor device remove ${data.Node}`)]),
        kind === 'board' && !isNew && section('log', 'Log', [h('p', null, say.logs), copied(`lictor device logs ${quoted(data.Node)}`)]),
      ];
    },
  };
}

/** What can be silenced: the node, a problem that its history has, or one of its checks. @param {any} data @param {any} past its history */
function targets(data, past) {
  const kinds = (past?.Entries ?? []).filter((/** @type {any} */ one) => one.Node && one.Type === 'problem').map((/** @type {any} */ one) => one.Kind);
  /** @type {any[]} */
  const all = data.Checks;
  if (all.some((one) => one.CheckID === 'serfHealth')) kinds.push('failed');
  /** How many checks have an ID or name, on the node and in each service. @type {Map<string, number>} */
  const uses = new Map();
  const within = (/** @type {any} */ one, /** @type {string} */ word) => (one.ServiceName ? `${one.ServiceName}\n${word}` : word).toLowerCase();
  for (const one of all) new Set([one.CheckID, one.Name].flatMap((word) => [word.toLowerCase(), within(one, word)])).forEach((word) => uses.set(word, (uses.get(word) ?? 0) + 1));
  // The name of a check would also cover others with that name, and the servers prefer a check to a kind.
  const ofKinds = [...new Set(kinds)].filter((kind) => !['check', 'maintenance', 'more'].includes(kind)).map((kind) => ({ Problem: uses.has(kind) ? `kind:${kind}` : kind }));
  const checks = all.filter((one) => one.CheckID !== 'serfHealth' && statusOf(one) !== 'maintenance');
  const ofChecks = checks.map((one) => ({ Service: one.ServiceName, Problem: one.Name && uses.get(within(one, one.Name)) === 1 ? one.Name : one.CheckID }));
  return [{}, ...ofKinds, ...ofChecks].map((target) => ({ Node: data.Node, ...target }));
}

/** A name as one argument of a shell. A board may have chosen it. @param {string} name */
const quoted = (name) => (/^\w[\w.-]*$/.test(name) ? name : `-- '${name.replaceAll("'", "'\\''")}'`);

const badge = (/** @type {number} */ count) => h('span', { class: 'badge' }, number(count));

/** What a board or device has reported in the output of its check with this ID. @param {any} data @param {string} id */
const report = (data, id) => reported(data.Checks.find((/** @type {any} */ one) => one.CheckID === id)?.Output);

/** The profile of a board. What every board should report is never left out. @param {any} data */
function boardFacts(data) {
  const meta = data.Meta ?? {};
  const told = report(data, 'board');
  if ((told.reset ?? 'unknown') === 'unknown') told.reset = meta['lictor-start']?.match(/ (.+)/)?.[1] ?? told.reset;
  const { uptime, reset, signal, battery } = readings(told);
  const unknown = h('span', { class: 'dim' }, 'unknown');
  return { Model: meta.board ?? unknown, Firmware: [meta.firmware ? short(meta.firmware) : unknown, h('span', { class: 'help' }, release(meta.release))], Uptime: [uptime ?? unknown, h('span', { class: 'help' }, restarts(meta['lictor-start']))], 'Last restart': reset ?? unknown, Signal: signal, Battery: battery, 'OTA update': update(meta.update) };
}

/** The profile of a device. @param {any} data @param {any} row in the list of devices @param {import('../main.js').View} view */
function deviceFacts(data, row, view) {
  const { display_name: name, manufacturer, model, area } = data.Meta;
  const pairs = report(data, 'device');
  const { uptime, reset, signal, battery } = readings(pairs);
  const [last, next] = row ? reports(row, view) : [];
  return { Name: name, Manufacturer: manufacturer, Model: model ?? pairs.model, Area: area, Firmware: pairs.firmware, Uptime: uptime, 'Last restart': reset, Signal: signal, Battery: battery, 'Last report': last, 'Next report': next };
}

/** @param {any} one @param {any[] | null} history @param {number} begin of its bar @param {import('../main.js').View} view @param {boolean} isOld whether the node does not answer, or cannot register */
function check(one, history, begin, view, isOld) {
  const own = history?.filter((change) => change.CheckID === one.CheckID) ?? [];
  const isBad = severity(one.Status) > 1;
  const silent = silence(one);
  return item(view, one.CheckID, isBad && (!isOld || one.CheckID === 'serfHealth'), [
    checkStatus(one, isOld),
    h('span', { class: 'grow' }, h('strong', null, checkName(one)), one.ServiceName && h('span', { class: 'dim' }, ' of ', short(one.ServiceName)), ' ', instability(own, view.now())),
    history && historyBar(own, begin, view.now(), isOld && one.CheckID !== 'serfHealth'),
    since(own[0]?.UnixMillis ?? 0, view.now(), isBad && own[0]?.From === ''),
  ], () => [
    one.Notes && h('p', { class: 'dim' }, short(one.Notes)),
    silent ? h('p', null, silent) : one.CheckID === 'serfHealth' ? h('p', null, brief(view, one.CheckID, one.Output, true)) : output(one.Output),
    own.length > 0 && changes(view, own),
    history && own.length === 0 && h('p', { class: 'dim' }, say.never),
  ]);
}

/** Buttons of the node. A live member cannot be removed, because it would register itself again. @param {any} data @param {any[] | null} members @param {string[] | undefined} denied why the token may not change the node, and the members. Unknown for a node that has just returned @param {import('../main.js').View} view */
function buttons(data, members, [ofNode, ofMembers] = [], view) {
  const buttons = [];
  const member = members?.find((one) => one.Name === data.Node);
  if (members && member?.Status === FAILED) {
    buttons.push(action('Force leave', say.forceLeave(data.Node), () => view.read(`agent/force-leave/${encodeURIComponent(data.Node)}`, {}, { method: 'PUT' }), view, undefined, ofMembers));
  } else if (members && !member) {
    buttons.push(action('Deregister', say.removeNode(data.Node, data.Services.length), () => view.read('catalog/deregister', {}, { method: 'PUT', body: { Datacenter: view.dc, Node: data.Node } }), view, undefined, ofNode));
  }
  // An agent can only start and end the maintenance of its own node.
  if (data.Node === agent.node && view.dc === agent.dc) {
    const on = data.Checks.some((/** @type {any} */ one) => one.CheckID === MAINTENANCE);
    buttons.push(action(on ? 'End maintenance' : 'Start maintenance', on ? say.endMaintenance : say.startMaintenance, (reason) => view.read('agent/maintenance', { enable: `${!on}`, reason }, { method: 'PUT' }), view, on ? undefined : say.reason, ofNode));
  }
  return buttons;
}

/** @param {any[]} found @param {import('../main.js').View} view @param {boolean} [all] whether they are those of all nodes */
export function sessions(found, view, all) {
  if (!found.length) return h('p', { class: 'dim' }, say.noSessions);
  return table('Sessions', ['Session', 'Name', all && 'Node', 'TTL', 'On expiry', ''].filter((head) => head !== false), found, (one) => one.ID, (one) => [
    h('code', null, one.ID),
    short(one.Name) || '–',
    ...(all ? [h('a', { href: view.link([view.dc, 'nodes', one.Node]) }, short(one.Node))] : []),
    one.TTL || '–',
    one.Behavior === 'delete' ? say.deletesKeys : say.releasesLocks,
    action('End', say.endSession(one.Name || one.ID), () => view.read(`session/destroy/${one.ID}`, {}, { method: 'PUT' }).then(() => (view.local.sessions = found.filter((other) => other !== one))), view),
  ], { class: 'rows sessions' });
}

/** Round trips to other nodes, estimated from network coordinates. @param {any[]} found @param {string} name @param {import('../main.js').View} view */
function trips(found, name, view) {
  const own = found.find((one) => one.Node === name);
  if (!own || found.length < 2) return h('p', { class: 'dim' }, say.noTrips);
  const times = found
    .filter((one) => one.Node !== name && one.Segment === own.Segment)
    .map((one) => ({ node: one.Node, seconds: distance(own.Coord, one.Coord) }))
    .sort((a, b) => a.seconds - b.seconds);
  if (!times.length) return h('p', { class: 'dim' }, say.noTrips);
  return [
    facts({ Shortest: milliseconds(times[0].seconds), Median: milliseconds(times[Math.floor(times.length / 2)].seconds), Longest: milliseconds(times[times.length - 1].seconds) }),
    table('Nearest nodes', ['Nearest nodes', 'Round trip'], times.slice(0, NEAREST), (one) => one.node, (one) => [h('a', { href: view.link([view.dc, 'nodes', one.node]) }, short(one.node)), milliseconds(one.seconds)], { class: 'trips' }),
  ];
}

/** Round trip in seconds between two Vivaldi coordinates. Adjustments are ignored if the result would be negative. @param {any} a @param {any} b */
function distance(a, b) {
  const direct = Math.hypot(...a.Vec.map((/** @type {number} */ value, /** @type {number} */ at) => value - b.Vec[at])) + a.Height + b.Height;
  const adjusted = direct + a.Adjustment + b.Adjustment;
  return adjusted > 0 ? adjusted : direct;
}
