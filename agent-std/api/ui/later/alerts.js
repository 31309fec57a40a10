// Alerts: where they go, whether they arrive, the open ones, and the silences.

import { agent } from '../api.js';
import { h } from '../dom.js';
import { button, denials, firstRows, manual, none, profile, short, since, status, table } from '../parts.js';
import { partial, unseen } from '../states.js';
import { counted, number, say, span, titles } from '../text.js';
import { silences } from '../page/silences.js';
import { perform, reasons, told } from './actions.js';

/** @typedef {import('../main.js').View} View */

/** Milliseconds until the alerts are read again. No blocking query tells of their changes. */
const REFRESH = 3000;
const TEST = 'Send a test message';

/** @param {View} view @returns {import('../main.js').Page} */
export default function alerts(view) {
  const test = () =>
    perform(view, async (progress) => {
      progress(told.sending);
      const lines = await view.read('agent/notify/test', {}, { method: 'PUT' }).catch((error) => {
        view.local.hasFailed ||= error.status === 500;
        throw error;
      });
      view.local.hasFailed = false;
      return ['passing', `${lines.join('. ')}.`];
    });
  return {
    title: titles.alerts,
    menu: 'alerts',
    path: 'operator/silences',
    every: REFRESH,
    async more() {
      const [found, [denied]] = await Promise.all([view.read('internal/ui/list/alerts'), denials(view, [['agent', agent.node]])]);
      return { ...found, denied };
    },
    draw(quiet, { Own: own, IsServer: isServer, Servers: servers, Open: open, OpenCount: count, Hidden: hidden, denied }) {
      if (hidden && !servers.length) return unseen(view);
      const why = !isServer ? told.client(agent.node) : own && !own.Receiver ? told.noReceiver(agent.node) : denied;
      const isOff = !hidden && !servers.some((/** @type {any} */ one) => one.HasReceiver);
      return [
        hidden && partial(),
        // A server needs no leader for its test message.
        part('delivery', 'Delivery', button(TEST, why, test, view, { disabled: view.local.busy }), [
          !agent.readOnly && reasons([[TEST, why]]),
          own?.Receiver ? [h('p', { class: 'dim note', key: 'own' }, told.sendsTo(agent.node)), settings(own)] : own && h('p', { key: 'how' }, manual('alerts.md', told.setUp)),
          table('Delivery', ['Server', 'Alerts'], servers, (one) => one.Name, (one) => [link(view, 'nodes', one.Name), delivery(one, view.local.hasFailed && one.Name === agent.node)], { class: 'rows delivery' }),
        ]),
        part('open', ['Open alerts', !isOff && count > 0 && [' ', h('span', { class: 'badge' }, number(count))]], null, isOff ? h('p', { class: 'dim' }, told.notSent) : openAlerts(open, count, hidden, view)),
        silences(quiet, view) || part('silences', 'Silences', null, h('p', { class: 'dim' }, told.noSilences)),
      ];
    },
  };
}

/** @param {string} id @param {any} title @param {any} beside @param {any} content */
const part = (id, title, beside, content) => h('section', { 'aria-labelledby': id, key: id }, h('div', { class: 'head' }, h('h2', { id }, title), beside), content);

/** @param {View} view @param {string} kind @param {string} name */
const link = (view, kind, name) => h('a', { href: view.link([view.dc, kind, name]) }, short(name));

/** @param {any} own the settings of this agent */
const settings = (own) =>
  profile({ Receiver: own.Receiver, Format: own.Format, 'Sent after': span(own.AfterMillis), Heartbeat: own.Heartbeat ?? 'none', 'Link in alerts': own.Link ?? [told.noLink, ': ', manual('on-call.md', told.setLink)] });

/** What a server says about its alerts. @param {any} server @param {boolean} hasFailedTest */
function delivery(server, hasFailedTest) {
  if (!server.Alive) return status('critical', say.nodeFailed);
  if (!server.HasReceiver) return status('warning', told.notLeading);
  if (server.Failure) return status('critical', told.undelivered(server.Failure));
  if (hasFailedTest) return status('critical', told.testFailed);
  // A server that has sent nothing knows of no failure either, so that is not green.
  return server.HeartbeatFailure ? status('warning', told.noHeartbeat(server.HeartbeatFailure)) : h('span', { class: 'dim' }, told.delivers);
}

/** @param {any[] | null} open @param {number} count also of those that are left out @param {boolean} isPartial whether ACLs may hide some @param {View} view */
function openAlerts(open, count, isPartial, view) {
  // Only a leader records alerts.
  const doubt = view.frozen ? told.unrecorded : (!open || isPartial) && told.unknownOpen;
  if (!open?.length) return h('p', { class: 'dim' }, doubt || told.noOpen);
  return [
    view.frozen && h('p', { class: 'dim' }, doubt),
    firstRows(open, 'open alerts', view, (rows) => table('Open alerts', ['Alert', 'Since', 'State'], rows, (one) => JSON.stringify([one.Node, one.Site, one.Service, one.Name, one.Since]), (one) => [
      [status(one.Status, short(one.Name)), h('span', { class: 'hidden' }, ` (${one.Status})`), h('span', { class: 'dim' }, one.Service && [' of ', link(view, 'services', one.Service)], one.Node && [' on ', link(view, 'nodes', one.Node)], one.Site && [' at the site ', short(one.Site)])],
      one.Since ? since(one.Since, view.now()) : none(),
      one.Silenced ? status('maintenance', say.silenced) : one.Undelivered ? status('warning', 'not delivered yet') : 'delivered',
    ], { class: 'rows alerts' })),
    count > open.length && h('p', { class: 'dim' }, `${number(open.length)} of ${counted(count, 'alert')}`),
  ];
}
