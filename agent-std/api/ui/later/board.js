// The buttons of a board's page: identify, restart and remove.

import { Failure, agent } from '../api.js';
import { h } from '../dom.js';
import { reported } from '../kinds.js';
import { button, denials, dialog, isExpected } from '../parts.js';
import { perform, reasons, told, until } from './actions.js';

/** @typedef {import('../main.js').View} View @typedef {import('./actions.js').Result} Result */

/** Seconds for which the LED blinks. */
const BLINK = 30;
/** Milliseconds in which a board must register its new start, as for the command. */
const COME_BACK = 120_000;
/** Milliseconds in which its checks usually follow. */
const REPORT = 5000;

/** Finds out what the token may do, and returns a function that draws the buttons. @param {View} view @param {string} name */
export default async function controls(view, name) {
  const [cannotAsk, cannotRemove] = await denials(view, [['on_call']], [['acl'], ['node', name], ['operator'], ['key', 'lictor/revoked-boards/']]);
  return (/** @type {any} */ data, /** @type {View} */ view) => {
    const unasked = data.Checks.some(isExpected) ? told.neverJoined : cannotAsk;
    /** @type {[string, string, () => void][]} */
    const all = [
      ['Identify', unasked, () => identify(view, name)],
      ['Restart', unasked, async () => (await confirmed('Restart', told.restart(name))) && restart(view, name, data)],
      ['Remove', view.dc === agent.dc ? cannotRemove : told.otherDatacenter, async () => (await confirmed('Remove', told.remove(name, data.Checks.some(gossips)))) && remove(view, name)],
    ];
    // The permissions for a removal fill three lines of a phone, so only that button itself names them.
    return { buttons: all.map(([label, why, click]) => button(label, why, click, view)), reasons: !agent.readOnly && reasons([['Identify', unasked], ['Restart', unasked]]) };
  };
}

/** Whether a check shows a live member of the gossip pool. @param {import('../parts.js').Check} check */
const gossips = ({ CheckID, Status, Type }) => CheckID === 'serfHealth' && Status !== 'critical' && Type !== 'remote';

const confirmed = async (/** @type {string} */ label, /** @type {string} */ question) => (await dialog(label, h('p', null, question), [label, 'Cancel'])) === label;

/** Repeats a dropped request for as long as the agent expects the board. @param {View} view @param {string} action @param {string} name @param {object} [query] */
async function ask(view, action, name, query) {
  for (const began = performance.now(); ; ) {
    const waited = Math.round((performance.now() - began) / 1000);
    const reply = await view.read(`operator/board/${action}/${encodeURIComponent(name)}`, { dc: view.dc, waited, ...query }, { method: 'PUT' });
    if (!reply?.Dropped) return reply;
  }
}

/** @param {View} view @param {string} name */
const identify = (view, name) =>
  perform(view, async (progress) => {
    progress(told.asking(name));
    await ask(view, 'identify', name, { duration: `${BLINK}s` });
    return ['passing', told.blinks(name, BLINK)];
  });

/** The number and the reason of a start. @param {string} [text] */
const start = (text = '') => [text.split(' ')[0], text.split(' ').slice(1).join(' ')];

/** Whether a check of a restarted board has a result, and no uptime from before. @param {{CheckID: string, Status: string, Output: string}} check */
function isOfNewStart({ CheckID, Status, Output }) {
  if (Status === 'critical' && !Output) return false;
  return CheckID !== 'board' || ['0m', '1m', undefined].includes(reported(Output).uptime);
}

/** @param {View} view @param {string} name @param {any} data its node */
const restart = (view, name, data) =>
  perform(view, async (progress) => {
    progress(told.asking(name));
    const reply = await ask(view, 'restart', name).catch((error) => {
      // This status says that the request may have arrived.
      if (error.status !== 502) throw error;
    });
    if (reply === undefined) return ['warning', told.unconfirmed(name)];
    progress(told.restarting(name));
    // The catalog may not have had the current start yet.
    const old = ['', start(reply.Start)[0], start(data.Meta?.['lictor-start'])[0]];
    const began = performance.now();
    const found = await until(COME_BACK, async () => {
      const now = start((await view.read(`catalog/node/${encodeURIComponent(name)}`, { dc: view.dc }))?.Node?.Meta?.['lictor-start']);
      return !old.includes(now[0]) && now;
    });
    if (!found) return ['critical', told.notBack(name, COME_BACK)];
    const text = told.restarted(name, performance.now() - began);
    await until(REPORT, async () => (await view.read(`health/node/${encodeURIComponent(name)}`, { dc: view.dc })).every(isOfNewStart));
    view.reload();
    return found[1] === 'requested' ? ['passing', text] : ['warning', text + told.otherReason(found[1])];
  });

/** @param {View} view @param {string} name @param {boolean} [isRepeated] */
function remove(view, name, isRepeated) {
  // The node may be gone by then, and the page's own button with it.
  const again = h('button', { type: 'button', onclick: () => remove(view, name, true) }, 'Remove again');
  const work = async (/** @type {(text: string) => void} */ progress) => {
    progress(told.removing(name));
    const done = await ask(view, 'remove', name).catch((error) => {
      // This status says that there is no such board.
      if (!(isRepeated && error instanceof Failure && error.status === 400)) throw error;
    });
    if (!done) return /** @type {Result} */ (['passing', told.nothingLeft(name)]);
    const isLeft = done.NodeStays || done.StillAlive;
    const first = isLeft ? done.TokenDeleted && told.tokenDeleted(name) : told.removed(name, done.TokenDeleted);
    const rest = [
      done.TokenNotFound && !isLeft && told.tokenNotFound(name),
      done.SimilarTokenStays && told.similarTokenStays(name),
      done.NodeStays && told.nodeStays(name),
      done.StillAlive && told.stillAlive(name),
    ].filter(Boolean);
    return /** @type {Result} */ ([rest.length ? 'warning' : 'passing', [first, ...rest].filter(Boolean).join(' '), done.StillAlive && again]);
  };
  perform(view, work, again);
}
