// What the actions on boards, alerts and watched addresses share: their progress, their results, and their texts.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { announce, prose, status } from '../parts.js';
import { say, span } from '../text.js';

/**
 * @typedef {import('../main.js').View} View
 * @typedef {[level: 'passing' | 'warning' | 'critical', text: string, more?: any]} Result
 */

/**
 * Does something that takes a while. Its progress and then its result are shown above the page, and buttons wait for it.
 * @param {View} view
 * @param {(progress: (text: string) => void) => Promise<Result>} work
 * @param {any} [again] follows a failure
 */
export async function perform(view, work, again) {
  const { local } = view;
  const show = (/** @type {string} */ level, /** @type {string} */ text, /** @type {any} */ more = null) => {
    local.busy = level === 'running';
    local.outcome = h('div', { class: `notice outcome is-${level}`, key: 'outcome' }, h('p', null, local.busy ? text : [status(level, ' '), ' ', prose(text)]), more);
    announce(text);
    view.draw();
    document.querySelector('.outcome')?.scrollIntoView({ block: 'nearest' });
  };
  try {
    show(...(await work((text) => show('running', text))));
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    // A proxy answers these if it does not reach the agent.
    const isLost = error.status === 0 || (!error.message && error.status >= 502);
    show('critical', isLost ? told.noResponse : error.status === 403 && error.right ? say.lacks(error.right) : `${told.failed} ${error.message || error.status}`, again);
  }
}

/**
 * Calls `look` twice a second until it returns something. Failed requests are repeated, because the servers may be electing a leader.
 * @param {number} limit in milliseconds, after which the result is `undefined`
 * @param {() => Promise<any>} look
 */
export async function until(limit, look) {
  for (const end = performance.now() + limit; performance.now() < end; ) {
    await new Promise((resolve) => setTimeout(resolve, 500));
    const found = await look().catch((error) => {
      if (!(error instanceof Failure)) throw error;
    });
    if (found) return found;
  }
  return undefined;
}

/** Says below disabled buttons why they are disabled. @param {string[][]} all labels and reasons */
export function reasons(all) {
  const texts = [...new Set(all.map(([, why]) => why).filter(Boolean))];
  return texts.map((text) => h('p', { class: 'dim note reason', key: text }, all.filter(([, why]) => why === text).map(([label]) => label).join(', '), ': ', text));
}

export const told = {
  failed: 'Failed:',
  noResponse: 'The agent has not responded, so it is unknown whether this was done.',

  // Boards.
  asking: (/** @type {string} */ name) => `Waiting for ${name} to answer …`,
  blinks: (/** @type {string} */ name, /** @type {number} */ seconds) => `The LED of ${name} flashes three times a second, for ${seconds} s.`,
  restart: (/** @type {string} */ name) => `Restart ${name}? This counts neither as a crash nor as a problem.`,
  restarting: (/** @type {string} */ name) => `${name} is restarting. Waiting for it to come back …`,
  unconfirmed: (/** @type {string} */ name) => `There was no answer, so it is unknown whether ${name} restarts.`,
  restarted: (/** @type {string} */ name, /** @type {number} */ time) => `${name} has restarted, and is back after ${span(Math.max(1000, time))}.`,
  otherReason: (/** @type {string} */ reason) => ` It reports “${reason || 'no reason'}” for this start, instead of “requested”.`,
  notBack: (/** @type {string} */ name, /** @type {number} */ time) => `${name} has accepted the restart, but has not registered a new start within ${span(time)}.`,
  neverJoined: 'This board has never joined.',
  remove: (/** @type {string} */ name, /** @type {boolean} */ gossips) => `${gossips ? `${name} is still running: switch it off first, or its node returns without a token. ` : ''}Remove ${name}? Its node, its token and its policy are deleted, so you must provision it again to use it. Delete its image yourself, so that no restore brings it back.`,
  removing: (/** @type {string} */ name) => `Removing ${name} …`,
  removed: (/** @type {string} */ name, /** @type {boolean} */ hadToken) => `${name} is removed${hadToken ? ', and its token is deleted' : ''}.`,
  nothingLeft: (/** @type {string} */ name) => `Nothing of the board ${name} is left. If it still runs, its node returns.`,
  tokenDeleted: (/** @type {string} */ name) => `The token of ${name} is deleted.`,
  tokenNotFound: (/** @type {string} */ name) => `No token of ${name} was found. If you have created one yourself, delete it on the page ACLs.`,
  similarTokenStays: (/** @type {string} */ name) => `A token "board ${name}" with other policies still works. If it belongs to this board, delete it on the page ACLs.`,
  nodeStays: (/** @type {string} */ name) => `The node ${name} stays, because the agent of a machine has registered it.`,
  stillAlive: (/** @type {string} */ name) => `${name} still counts as a live member: it has the gossip key, and its node returns while it runs. Switch it off or block it in the network, and remove it again.`,
  otherDatacenter: 'Open the web UI of an agent in that datacenter.',

  // Alerts.
  noReceiver: (/** @type {string} */ node) => `${node} has no receiver for alerts.`,
  setUp: 'How to set up alerts',
  client: (/** @type {string} */ node) => `${node} is a client, and only servers send alerts. Open this page on a server for the receiver and the open alerts.`,
  sendsTo: (/** @type {string} */ node) => `The settings of ${node}. Each server has its own, and the leader sends the alerts.`,
  noLink: 'none',
  setLink: 'set an address',
  delivers: 'no known failure',
  undelivered: (/** @type {string} */ why) => `cannot deliver: ${why}`,
  noHeartbeat: (/** @type {string} */ why) => `no heartbeat: ${why}`,
  testFailed: 'the test has failed',
  notLeading: 'no receiver: no alerts are sent while it leads',
  sending: 'Sending a test message …',
  noOpen: 'No alert is open.',
  unknownOpen: 'The open alerts are not known.',
  unrecorded: 'Without a leader, it is not known which alerts are open now.',
  notSent: 'No server sends alerts, so none are open. The overview has the problems.',
  noSilences: 'No silences. The button Silence beside a problem creates one.',

  // Watched addresses.
  aboutWatch: 'The servers check the host, which gets a DNS name, a history and alerts. If it needs the agent of this page, as localhost does, that agent checks it.',
  elsewhere: (/** @type {string} */ node) => `The agent ${node} runs this check. Open its web UI to change it.`,
  notWatched: (/** @type {string} */ name) => `${name} is not a watched address.`,
  name: 'The name of its service: letters, digits and hyphens.',
  target: 'Such as https://nas.example/health, which must answer with a status of 2xx, or printer.example:631. Values in a query are hidden after saving.',
  badTarget: 'Enter a URL that begins with http:// or https://, or a host with its port, such as 10.0.0.7:22.',
  hasPassword: 'Leave the user name and the password out, or use `lictor services register`.',
  hasHidden: (/** @type {string} */ mark) => `${mark} stands for a hidden part of the URL. Enter the whole URL again.`,
  hasHeaders: 'This check has a password or headers, which another URL would lose. Change it with `lictor services register`.',
  badNumbers: 'Enter an IP address as four numbers without leading zeros.',
  takenByNode: (/** @type {string} */ name) => `There already is a node ${name}. Choose another name.`,
  skipVerify: 'Accept any certificate, such as a self-signed one (tls_skip_verify)',
  noCertificate: 'The check of a port reads no certificate. Enter a URL, or clear that box.',
  taken: (/** @type {string} */ name) => `There already is a service ${name}. Choose another name.`,
  trying: (/** @type {string} */ target) => `Trying ${target} …`,
  works: (/** @type {string} */ name) => `Saved. ${name} answers.`,
  fails: (/** @type {string} */ name) => `Saved, but the check of ${name} fails. Correct it below, or remove it.`,
  unwatch: (/** @type {string} */ name) => `Stop watching ${name}, and remove its service?`,
  unwatched: (/** @type {string} */ name) => `${name} is no longer watched.`,
};
