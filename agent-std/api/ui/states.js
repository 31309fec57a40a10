// Notices for errors and missing permissions.

import { agent, isAnonymous, token } from './api.js';
import { h } from './dom.js';
import { copied, look, short, status, table } from './parts.js';
import { say } from './text.js';

/** @type {Record<string, [string, string]>} */
const MEMBERS = { 1: ['passing', 'alive'], 2: ['warning', 'leaving'], 3: ['warning', 'left'], 4: ['critical', say.nodeFailed] };

/**
 * @param {import('./api.js').Failure} failure
 * @param {string} age a sentence about the age of the content below
 * @param {import('./main.js').View} view
 * @param {import('./main.js').Page} page
 */
export function failed(failure, age, view, page) {
  const text = failure.message;
  if (failure.status === 0) return notice(say.lostLong, age);
  if (failure.status === 429) return notice(say.busy, age);
  if (failure.status === 403) return forbidden(failure, view);
  if (failure.status === 401) return notice(say.aclsOff);
  if (failure.status === 404) return isAnonymous() ? unseen(view) : notice(say.gone(page.title, agent.hasAcls));
  if (text.includes('No known Consul servers')) return [notice(say.noServers), members(failure, view)];
  if (text.includes('No path to datacenter')) return notice(say.noPath(view.dc), h('a', { href: view.link([]) }, 'Back to this agent’s datacenter'));
  // If the address has a filter that is refused, the page has no controls to change it.
  const reset = location.search && [400, 501].includes(failure.status) && h('p', null, h('a', { href: location.pathname }, 'Clear the filters'));
  return notice([say.failed(failure.status), ' ', h('code', null, text)], age, reset);
}

/**
 * A notice above the content. Screen readers read the message aloud when it appears or changes, so the age is not part of it.
 * @param {any} message @param {any} [rest] follows the message @param {any} [below] @param {string} [key]
 */
export const notice = (message, rest, below, key = 'failure') => h('div', { class: key === 'leader' ? 'notice alarm' : 'notice', key }, h('p', null, h('span', { role: 'alert' }, message), ' ', rest), below);

/** Whether the servers do not know the token. Consul's API says that only in its text. @param {import('./api.js').Failure} failure */
export const isUnknownToken = (failure) => failure.status === 403 && failure.message.includes('ACL not found');

/** Says what to do if the agent refuses an answer. @param {import('./api.js').Failure} failure @param {import('./main.js').View} view */
function forbidden(failure, view) {
  const { message: text, right } = failure;
  const message = isUnknownToken(failure) ? say.badToken : token.get() ? [say.forbidden, ' ', right ? say.lacks(right) : h('code', null, text)] : say.logIn;
  return notice(message, '', tokenField(view));
}

/** The form for an ACL token. @param {import('./main.js').View} view */
export function tokenField(view) {
  const save = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = /** @type {any} */ (event.target).elements;
    view.identify(() => token.set(fields.token.value.trim(), fields.remember.checked));
    fields.token.value = '';
  };
  return h(
    'form',
    { class: 'token', onsubmit: save, key: 'token' },
    h('label', null, say.secret, ' ', h('input', { name: 'token', required: true, type: 'password', autocomplete: 'off', spellcheck: 'false' })),
    h('label', { class: 'check' }, h('input', { name: 'remember', type: 'checkbox' }), ' ', say.remember),
    h('button', { class: look('Log in') }, 'Log in'),
    token.get() && h('button', { type: 'button', onclick: () => view.identify(token.forget) }, 'Log out'),
  );
}

/**
 * Shown if the list of nodes is empty. Each datacenter has at least one server, so the token may not read the list.
 * @param {import('./main.js').View} view
 */
export const unseen = (view) => !view.refused && h('div', { class: 'notice', key: 'unseen' }, h('p', null, token.get() ? say.unseen : say.logIn), tokenField(view));

/** Shown if the token may only read a part of the catalog. */
export const partial = () => h('p', { class: 'notice', key: 'partial' }, say.partial);

/**
 * What a page without content says. It may only be empty for those who have not logged in.
 * @param {import('./main.js').View} view @param {any} text @param {string} [command] creates something
 */
export const empty = (view, text, command) => (isAnonymous() ? unseen(view) : [h('p', null, text), command && copied(command)]);

/** The members of the gossip pool, which the agent knows without servers. They are read again after each failure. @param {import('./api.js').Failure} failure @param {import('./main.js').View} view */
function members(failure, view) {
  if (view.local.failure !== failure) {
    view.local.failure = failure;
    view.local.members ??= [];
    view.read('agent/members').then((found) => {
      view.local.members = found;
      view.draw();
    }, () => {});
  }
  return table('Members', ['Node', 'Status', 'Address'], view.local.members, (member) => member.Name, (member) => {
    const [level, word] = MEMBERS[member.Status] ?? ['warning', 'unknown'];
    return [h('strong', null, short(member.Name)), status(level, word), h('code', null, `${member.Addr}:${member.Port}`)];
  }, { class: 'rows' });
}
