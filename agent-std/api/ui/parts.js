// Elements that several pages use: tables, statuses, histories, dialogs and buttons.

import { agent, isAnonymous, token } from './api.js';
import { h, list, render } from './dom.js';
import { counted, exact, moment, number, say, span, titles } from './text.js';

/** Number of characters that are shown of an output and of a name. */
const OUTPUT = 4096;
const NAME = 200;
/** Maximum number of members that are named for one problem. */
const NAMES = 5;
/** Number of rows per page of a table. */
export const ROWS = 100;

/** Statuses, the worst first. */
export const STATUSES = ['critical', 'warning', 'maintenance', 'passing'];
/** @type {Record<string, string>} */
const SIGNS = { critical: '✖', warning: '▲', maintenance: '◆', passing: '●' };
/** The check with which the others say whether a node is alive, and the one of a node in maintenance. */
const ALIVE = 'serfHealth';
export const MAINTENANCE = '_node_maintenance';

/** 1 for passing, 2 for maintenance, 3 for warning, 4 for critical and unknown statuses. @param {string} status */
export const severity = (status) => ['passing', 'maintenance', 'warning'].indexOf(status) + 1 || 4;

/** @typedef {{CheckID: string, Status: string, Type?: string}} Check */

/** Whether a check says that its board was provisioned, and has never joined. @param {Check} check */
export const isExpected = ({ CheckID, Status, Type }) => CheckID === ALIVE && Status === 'critical' && Type === 'expected';

/** The status of a check. Some checks only say that something is in maintenance. @param {Check} check */
export const statusOf = (check) => (isExpected(check) ? 'warning' : check.Status !== 'passing' && /^_(node|service)_maintenance/.test(check.CheckID) ? 'maintenance' : check.Status);

/** Whether a node does not answer, so that its other checks only have their last status. @param {Check[]} checks */
export const hasFailed = (checks) => checks.some((check) => check.CheckID === ALIVE && severity(statusOf(check)) === 4);

/** Why a live node cannot register, if the leader has found that. @param {any[]} checks @returns {string | undefined} */
export const registrationProblem = (checks) => checks.find(({ CheckID, Status }) => CheckID === ALIVE && Status === 'warning')?.Output;

/** The name of a check. Consul's name for the check of gossip means nothing to most users. @param {{CheckID: string, Name: string}} check */
export const checkName = ({ CheckID, Name }) => (CheckID === ALIVE ? say.liveness : short(Name || CheckID));

/** Stands for a missing value in a table. Narrow screens leave its cell out. */
export const none = () => h('span', { class: 'dim none' }, '–');

/** A cell with the label that it needs on narrow screens, which have no column heads. @param {string} label @param {any} value */
export const labelled = (label, value) => (value ? [h('span', { class: 'unit' }, label, ' '), value] : none());

/** The DNS name of a node or service. Undefined if the name is not valid in DNS. @param {import('./main.js').View} view @param {'node' | 'service'} kind @param {string} name */
export const dnsName = (view, kind, name) => ((kind === 'node' ? /^[\w-]{1,63}(\.[\w-]{1,63})*$/ : /^[\w-]{1,63}$/).test(name) ? `${name}.${kind}.${view.dc === agent.dc ? '' : `${view.dc}.`}${agent.domain.replace(/\.$/, '')}` : undefined);

/** The status of a node in a list. @param {any} row */
export const nodeStatus = (row) => status(row.Status, row.Failed ? say.nodeFailed : row.NeverJoined ? say.neverJoined : row.Problem ? say.cannotRegister : row.Restarting && row.Status === 'warning' && say.keepsRestarting);

/** The status of a node or of one instance. @param {Check[]} checks @param {string} [instance] its ID */
export function worst(checks, instance) {
  if (hasFailed(checks)) return 'critical';
  if (checks.some(({ CheckID }) => CheckID === MAINTENANCE || (instance && CheckID === `_service_maintenance:${instance}`))) return 'maintenance';
  const most = checks.reduce((most, check) => Math.max(most, severity(statusOf(check))), 1);
  return STATUSES[4 - most];
}

/** How many instances of a service are healthy. @param {string} name its status @param {number} healthy @param {number} all @param {number} [unknown] */
export const health = (name, healthy, all, unknown) => status(name, name === 'warning' && healthy === all ? say.warned(all) : say.healthy(healthy, all) + (unknown ? say.unknown(unknown) : ''));

/** The row of a node or service in its list, which has its status. Null if it cannot be read. @param {import('./main.js').View} view @param {'nodes' | 'services' | 'boards' | 'devices'} kind @param {string} name */
export const listed = (view, kind, name) => view.read(`internal/ui/list/${kind}`, { q: `"${name.split('"')[0].slice(0, NAME)}"`, limit: 5, stale: '1' }).then(({ Rows, Kinds }) => {
  const row = Rows.find((/** @type {any} */ row) => row.Name === name);
  return row && { ...row, Kinds };
}, () => null);

/** A status as colour, shape and word. @param {string} name @param {any} [text] replaces the word */
export function status(name, text) {
  const known = name in SIGNS ? name : 'critical';
  return h('span', { class: `status ${known}` }, h('span', { 'aria-hidden': 'true' }, SIGNS[known]), ' ', text || titles[name] || name);
}

/** What is wrong with nodes besides their checks. Many can have the same problem, such as certificates that end soon. @param {any[]} rows @param {import('./main.js').View} view */
export function troubles(rows, view) {
  /** @type {Map<string, string[]>} */
  const all = new Map();
  for (const { Name: name, Findings: texts } of rows) for (const text of texts ?? []) all.set(text, [...(all.get(text) ?? []), name]);
  return [...all].map(([text, names]) => h('p', { class: 'notice', key: `trouble ${text}` }, names.slice(0, NAMES).map((name, at) => [at > 0 && ', ', h('a', { key: name, href: view.link([view.dc, 'nodes', name]) }, short(name))]), names.length > NAMES && say.others(names.length - NAMES), ': ', prose(text)));
}

/** A name, cut off if it is very long. @param {string} text */
export function short(text) {
  return text.length <= NAME ? text : h('span', { title: text }, `${text.slice(0, NAME)}…`);
}

/** The output of a check. @param {string} text */
export function output(text) {
  if (!text) return null;
  const rest = text.slice(OUTPUT);
  // A long output scrolls on small screens. The keyboard can only scroll what has the focus.
  const part = (/** @type {string} */ text) => h('pre', { tabindex: (text.length > 500 || text.split('\n').length > 15) && '0' }, text);
  return h('div', { class: 'output' }, part(text.slice(0, OUTPUT).trimEnd()), rest && h('details', null, h('summary', null, 'more'), part(rest)));
}

/** A text that the agent has written for terminals. Advice that a page replaces is changed, and other commands are set as code. @param {string} text */
export const prose = (text) => say.advice.reduce((text, [command, words]) => text.replace(command, words), text).split('`').map((part, at) => (at % 2 ? h('code', null, part) : part));

/** Number of lines, and of characters, of an output in a table. */
const LINES = 2;
const BRIEF = 240;
/** Lictor's own texts are shorter than this, and are shown whole. */
const OWN = 600;

/** The beginning of an output, with a button that shows all of it. @param {import('./main.js').View} view @param {string} key @param {string} text @param {boolean} [isOwn] whether Lictor has written it, and no check */
export function brief(view, key, text, isOwn) {
  if (isOwn && text.length <= OWN) return h('span', { class: 'told' }, prose(text));
  const all = text.trim();
  const first = all.split('\n').slice(0, LINES).join('\n').slice(0, BRIEF);
  /** @type {Set<string>} */
  const open = (view.local.read ??= new Set());
  const toggle = () => {
    if (!open.delete(key)) open.add(key);
    view.draw();
  };
  return [
    h('span', { class: 'said' }, open.has(key) || first === all ? all : `${first} …`),
    first !== all && [' ', h('button', { type: 'button', class: 'quiet', 'aria-expanded': `${open.has(key)}`, onclick: toggle }, open.has(key) ? 'show less' : 'show all')],
  ];
}

/** How long ago something was. @param {number} at Unix milliseconds, or 0 if unknown @param {number} now @param {any} [registered] whether something has been wrong since it was registered */
export function since(at, now, registered) {
  const time = at ? h('time', { datetime: new Date(at).toISOString(), title: exact(at) }, span(now - at)) : none();
  return registered ? h('span', { class: 'registered' }, h('span', { class: 'dim' }, say.registered), ' ', time) : time;
}

/** What it means that a failing check has no output. @param {{Type: string, Output: string, Status?: string}} check */
export const silence = ({ Type, Output, Status }) => !Output && Status !== 'passing' && (Type === 'ttl' ? say.noReport : /^(http|tcp|grpc)$/.test(Type) && say.notRun);

/**
 * A table. Its roles are explicit because rows are not displayed as a table on narrow screens: browsers drop the roles then.
 * @template T
 * @param {string} name for screen readers
 * @param {any[]} heads
 * @param {T[]} rows
 * @param {(row: T) => string} key
 * @param {(row: T) => any[]} cells
 * @param {Record<string, any>} [props]
 */
export function table(name, heads, rows, key, cells, props) {
  return h(
    'table',
    { role: 'table', 'aria-label': name, ...props },
    h('thead', { role: 'rowgroup' }, h('tr', { role: 'row' }, heads.map((head) => (head?.tag === 'th' ? head : h('th', { role: 'columnheader', scope: 'col' }, head))))),
    h(
      'tbody',
      { role: 'rowgroup' },
      list(rows, key, (row) =>
        h('tr', { role: 'row' }, cells(row).map((cell, position) => h('td', { role: 'cell', class: `c${position}` }, cell))),
      ),
    ),
  );
}

/** A part of a page that the user can close. @param {string} id @param {any} title @param {any} content @param {Record<string, any>} [props] */
export function section(id, title, content, props) {
  return h('details', { class: 'section', id, key: id, ...props }, h('summary', null, h('h2', null, title)), content);
}

/**
 * An entry with details. They are only drawn once the user opens it, because a page may have a hundred entries.
 * @param {import('./main.js').View} view
 * @param {string} key
 * @param {boolean} open whether it is open at first
 * @param {any[]} summary
 * @param {() => any} content
 */
export function item(view, key, open, summary, content) {
  /** @type {Set<string>} */
  const unfolded = (view.local.unfolded ??= new Set());
  const toggle = (/** @type {any} */ { target }) => {
    if (target.open === unfolded.has(key)) return;
    if (target.open) unfolded.add(key);
    else unfolded.delete(key);
    view.draw();
  };
  return h('details', { class: 'item', key, open: open || undefined, ontoggle: toggle }, h('summary', null, summary), (open || unfolded.has(key)) && content());
}

/** Names and values, without empty ones. Groups may have equal names. @param {(Record<string, any> | null | undefined)[]} groups */
export function facts(...groups) {
  const entries = groups.flatMap((pairs) => Object.entries(pairs ?? {})).filter(([, value]) => value || value === 0);
  return h('dl', { class: 'facts' }, entries.map(([name, value]) => h('div', null, h('dt', null, short(name)), h('dd', null, typeof value === 'string' ? short(value) : value))));
}

/** The most important facts of a page, as a card. The second group has the wide ones. @param {(Record<string, any> | null | undefined)[]} groups */
export const profile = (...groups) => h('div', { class: 'card profile', key: 'profile' }, groups.map((pairs) => Object.values(pairs ?? {}).some(Boolean) && facts(pairs)));

/** The first ten tags. @param {string[] | null | undefined} names @param {number} [count] number of all tags, if `names` has only some */
export function tags(names, count) {
  const all = names ?? [];
  const more = (count ?? all.length) - 10;
  return h('span', { class: 'tags' }, all.slice(0, 10).map((name, position) => h('span', { class: 'tag', key: `${position}` }, short(name))), more > 0 && h('span', { class: 'dim' }, `${number(more)} more`));
}

/** Text with a button that copies it. Browsers only offer the clipboard API to pages over HTTPS. @param {string} text @param {string} [name] for screen readers */
export const copied = (text, name = text) => h('span', { class: 'copied' }, h('code', null, text), copyButton(name));

/** A button that copies the element before it. @param {string} name for screen readers */
function copyButton(name) {
  const copy = (/** @type {Event} */ event) => {
    const button = /** @type {HTMLElement} */ (event.currentTarget);
    const range = document.createRange();
    range.selectNodeContents(/** @type {Node} */ (button.previousElementSibling));
    const selection = /** @type {Selection} */ (getSelection());
    selection.removeAllRanges();
    selection.addRange(range);
    const done = document.execCommand('copy');
    announce(done ? say.copied : say.selected);
  };
  return h('button', { type: 'button', class: 'quiet', onclick: copy, 'aria-label': `Copy ${name}` }, 'Copy');
}

/**
 * @typedef {{Node: string, CheckID: string, Name: string, ServiceID: string, ServiceName: string, UnixMillis: number,
 *   From: string, To: string, Output: string}} Change
 */

const DAY = 86_400_000;

/** Milliseconds between two changes of an unstable check at most, and the least number of its changes. */
const RESTLESS = 600_000;
const OFTEN = 4;

/** Joins the quick changes of unstable checks. @param {Change[]} all the newest first @returns {Change[][]} also the newest first */
function joined(all) {
  /** @type {Map<string, Change[]>} */
  const last = new Map();
  /** @type {Change[][]} */
  const found = [];
  for (const one of all) {
    const key = `${one.Node} ${one.CheckID}`;
    const known = last.get(key);
    if (known && one.From && known[known.length - 1].UnixMillis - one.UnixMillis < RESTLESS) known.push(one);
    else {
      last.set(key, [one]);
      found.push(/** @type {Change[]} */ (last.get(key)));
    }
  }
  return found.flatMap((some) => (some.length < OFTEN ? some.map((one) => [one]) : [some])).sort(([a], [b]) => b.UnixMillis - a.UnixMillis);
}

/** Says how often a check has changed, if it is unstable. @param {Change[]} some */
const restless = (some) => some.length >= OFTEN && say.unstable(some.length, span(some[0].UnixMillis - some[some.length - 1].UnixMillis));

/** Says so if a check is unstable now. @param {Change[]} changes the newest first @param {number} now */
export function instability(changes, now) {
  const text = joined(changes).filter(([last]) => now - last.UnixMillis < RESTLESS).map(restless).find(Boolean);
  return text && status('warning', text);
}

/** When the bars of a page begin: with the oldest known change, but between a minute and a day ago. @param {Change[]} history @param {number} now */
export const beginning = (history, now) => Math.max(now - DAY, history.reduce((oldest, one) => Math.min(oldest, one.UnixMillis), now - 60_000));

/** The ends of the bars below. @param {number} begin @param {number} now */
export const axis = (begin, now) => h('div', { class: 'axis', 'aria-hidden': 'true' }, h('span', null, now - begin >= DAY ? '24 h' : span(now - begin), ' ago'), h('span', null, 'now'));

/** The history of one check as a bar with one segment per status. @param {Change[]} changes the newest first @param {number} begin @param {number} now @param {boolean} isOld whether its status is only the last known one */
export function historyBar(changes, begin, now, isOld) {
  let end = now;
  const periods = [];
  // The status before the oldest change is unknown, so there is no segment. The registration counts as a change.
  for (const { UnixMillis: at, To: state } of changes) {
    const from = Math.max(at, begin);
    if (end > from) periods.push({ from, end, state });
    end = Math.min(end, at);
    if (end <= begin) break;
  }
  const place = (/** @type {number} */ at) => ((at - begin) / (now - begin)) * 1000;
  return h(
    'svg',
    { class: isOld ? 'bar old' : 'bar', viewBox: '0 0 1000 16', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    // The worst ones are drawn last, so that longer ones do not hide them.
    periods.sort((a, b) => severity(a.state) - severity(b.state)).map(({ from, end, state }) => {
      const level = severity(state);
      // The height shows the status, too, for users who do not see the colours.
      const height = [5, 8, 12, 16][level - 1];
      const width = Math.max(place(end) - place(from), 3);
      return h('rect', { class: STATUSES[4 - level], x: Math.min(place(from), 1000 - width).toFixed(1), width: width.toFixed(1), y: 16 - height, height });
    }),
  );
}

/** Changes as a table. An unstable check takes one row. @param {import('./main.js').View} view @param {Change[]} all the newest first @param {(change: Change) => any} [what] the name of the check, if there are several @param {number} [first] number of rows that are shown at first */
export function changes(view, all, what, first) {
  const now = view.now();
  const named = (/** @type {Change} */ one, /** @type {string} */ name) => status(statusOf({ CheckID: one.CheckID, Status: name }));
  const key = (/** @type {Change[]} */ [one, next]) => `${one.UnixMillis} ${one.Node} ${one.CheckID} ${next ? 'all' : ''}`;
  /** @type {Set<string>} */
  const open = (view.local.open ??= new Set());
  const rows = joined(all).flatMap((some) => [some, ...(open.has(key(some)) ? some.map((one) => [one]) : [])]);
  const unfold = (/** @type {Change[]} */ some) => {
    const toggle = () => {
      if (!open.delete(key(some))) open.add(key(some));
      view.draw();
    };
    return h('button', { type: 'button', class: 'quiet', 'aria-expanded': `${open.has(key(some))}`, onclick: toggle }, open.has(key(some)) ? 'show less' : 'show all');
  };
  return firstRows(rows, 'changes', view, (some) => table(
    'Changes',
    ['Time', what && 'Check', 'Change', 'Output'].filter(Boolean),
    some,
    key,
    (some) => {
      const [one] = some;
      const text = restless(some);
      return [
        h('time', { datetime: new Date(one.UnixMillis).toISOString(), title: exact(one.UnixMillis) }, moment(one.UnixMillis, now)),
        what && what(one),
        text ? [status('warning', text), ' ', unfold(some)] : h('span', { class: 'change' }, one.From ? [named(one, one.From), ' → '] : h('span', { class: 'dim' }, 'registered '), named(one, one.To)),
        one.From ? brief(view, key(some), one.Output || '–', one.CheckID === ALIVE) : '',
      ].filter((cell) => cell !== undefined);
    },
    { class: what ? 'changes named' : 'changes' },
  ), first);
}

/** Numbers of checks by status. @param {Record<string, number>} counts */
export function tally(counts) {
  const shown = STATUSES.filter((name) => counts[name]);
  return h('span', { class: 'tally' }, shown.length ? shown.map((name) => h('span', { class: `status ${name}`, key: name, title: `${counts[name]} ${name}` }, h('span', { 'aria-hidden': 'true' }, SIGNS[name]), ` ${number(counts[name])}`, h('span', { class: 'hidden' }, ` ${name}`))) : h('span', { class: 'dim' }, 'none'));
}

/**
 * Draws the first rows, and a button that shows more.
 * @template T
 * @param {T[]} rows
 * @param {string} id
 * @param {import('./main.js').View} view
 * @param {(rows: T[]) => any} draw
 * @param {number} [first]
 */
export function firstRows(rows, id, view, draw, first = ROWS) {
  const shown = view.local[id] ?? first;
  const more = () => {
    view.local[id] = shown + ROWS;
    view.draw();
  };
  return [draw(rows.slice(0, shown)), rows.length > shown && h('p', null, `${number(shown)} of ${counted(rows.length, 'row')} `, h('button', { type: 'button', onclick: more }, 'Show more'))];
}

let announced = 0;
/** Lets screen readers say something. @param {string} text @param {boolean} [rare] at most every 10 seconds, and only if it is new */
export function announce(text, rare) {
  const place = /** @type {HTMLElement} */ (document.getElementById('news'));
  if (rare && (place.textContent === text || Date.now() - announced < 10_000)) return;
  announced = Date.now();
  place.textContent = text;
}


/** Says how much history there is. @param {boolean} kept whether the servers store any */
export const historyNote = (kept) => h('p', { class: 'dim note' }, kept ? say.kept : say.noHistory);

/** Buttons that take something away, and those that finish a form. They look different from all others. */
const DANGER = /^(Delete|Deregister|End$|Force leave|Remove)/;
const MAIN = /^(Create|Import$|Log in|Save|Silence$)/;
/** The class of a button with this label. @param {string} label */
export const look = (label) => (DANGER.test(label) ? 'danger' : MAIN.test(label) ? 'main' : undefined);

/** A link to the manual. @param {string} page with its section @param {any} text */
export const manual = (page, text) => h('a', { href: `https://github.com/lictor-agent/lictor/blob/main/docs/${page}`, target: '_blank', rel: 'noopener noreferrer' }, text);

/** The way up from a page. @param {[string, any][]} links addresses and names */
export const path = (links) => h('nav', { class: 'path', 'aria-label': 'Path', key: 'path' }, links.map(([href, text], at) => [at > 0 && ' / ', h('a', { key: `${at}`, href }, text)]));

/**
 * Shows a dialog. Returns the label of the clicked button, or an empty text.
 * @param {string} title @param {any} content @param {string[]} labels of its buttons. The last one also works while required fields are empty
 * @returns {Promise<string>}
 */
export function dialog(title, content, labels) {
  const element = document.createElement('dialog');
  element.setAttribute('aria-label', title);
  document.body.append(element);
  const buttons = labels.map((label, position) => h('button', { key: label, value: label, class: look(label), formnovalidate: position === labels.length - 1 }, label));
  render(element, h('h2', null, title), h('form', { method: 'dialog' }, content, h('div', { class: 'bar-of-buttons' }, buttons)));
  element.showModal();
  return new Promise((resolve) => {
    element.onclose = () => {
      element.remove();
      resolve(element.returnValue);
    };
  });
}

/**
 * Changes something and reports success or failure. Then the page reads its data again.
 * @param {string} label @param {() => Promise<any>} act @param {import('./main.js').View} view
 */
export async function attempt(label, act, view) {
  try {
    await act();
    announce(say.done(label));
    view.reload();
  } catch (error) {
    const { status, message, right } = /** @type {import('./api.js').Failure} */ (error);
    // The agent answers this if `http_config.allow_write_http_from` does not include this computer.
    agent.readOnly ||= status === 403 && message === 'Access is restricted';
    const why = status ? [right ? say.lacks(right) : say.failed(status), ' ', h('code', null, message)] : status === 0 ? say.lostLong : message;
    view.draw();
    await explain(label, why, view, status === 403);
  }
}

/** Says why something was not done. @param {string} label @param {any} why @param {import('./main.js').View} view @param {boolean} isDenied */
async function explain(label, why, view, isDenied) {
  if ((await dialog(label, h('p', null, why), isDenied && isAnonymous() ? ['Log in', 'Close'] : ['Close'])) === 'Log in') logIn(view);
}

/**
 * Returns for each action why the token may not do it. The text is empty if it may, or if that is not known.
 * @param {import('./main.js').View} view @param {string[][][]} actions each with its resources, their names, and the access unless that is `write`
 */
export const denials = async (view, ...actions) => (await knownDenials(view, ...actions)) ?? actions.map(() => '');

/** As `denials`, but null if the agent has not answered. @param {import('./main.js').View} view @param {string[][][]} actions */
export async function knownDenials(view, ...actions) {
  if (!agent.hasAcls || agent.readOnly) return actions.map(() => '');
  const body = actions.flat().map(([Resource, Segment = '', Access = 'write']) => ({ Resource, Segment, Access }));
  // A failed request does not enable what was denied before.
  const known = (view.local.rights ??= {});
  const key = JSON.stringify(body);
  known[key] = await view.read('internal/acl/authorize', {}, { method: 'POST', body }).catch(() => known[key]);
  if (!known[key]) return null;
  const answers = [...known[key]];
  return actions.map((rights) => {
    const lacking = answers.splice(0, rights.length).filter((/** @type {any} */ one) => !one.Allow);
    return lacking.length ? say.lacks(lacking.map((/** @type {any} */ one) => say.right(one.Resource, one.Segment, one.Access)).join(' and ')) : '';
  });
}

/**
 * A button that changes something. There is none in read-only pages. One that cannot be used says why, also on a touch screen.
 * @param {string} label @param {string} why it cannot be used, or an empty text @param {() => void} click @param {import('./main.js').View} view @param {Record<string, any>} [props]
 */
export const button = (label, why, click, view, props) =>
  !agent.readOnly && h('button', { type: 'button', key: label, class: look(label), disabled: view.frozen || view.local.busy, 'aria-disabled': Boolean(why) && 'true', title: why || undefined, onclick: why ? () => explain(label, why, view, true) : click, ...props }, label);

/** Asks for a token. @param {import('./main.js').View} view */
export async function logIn(view) {
  let [secret, remember] = ['', false];
  const content = [
    h('p', null, h('label', null, say.secret, ' ', h('input', { class: 'wide', required: true, type: 'password', autocomplete: 'off', spellcheck: 'false', oninput: (/** @type {any} */ event) => (secret = event.target.value) }))),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', onchange: (/** @type {any} */ event) => (remember = event.target.checked) }), ' ', say.remember),
  ];
  if ((await dialog('Log in', content, ['Log in', 'Cancel'])) === 'Log in') view.identify(() => token.set(secret.trim(), remember));
}

/**
 * A button that changes something after a confirmation. There is none in read-only pages.
 * @param {string} label
 * @param {any} question
 * @param {(typed: string) => Promise<any>} act
 * @param {import('./main.js').View} view
 * @param {string} [field] label of a text that the user may type
 * @param {string} [why] it cannot be used
 */
export function action(label, question, act, view, field, why = '') {
  const click = async () => {
    let typed = '';
    const input = field && h('p', null, h('label', null, field, ' ', h('input', { class: 'wide', autocomplete: 'off', oninput: (/** @type {any} */ event) => (typed = event.target.value) })));
    if ((await dialog(label, [h('p', null, question), input], [label, 'Cancel'])) !== label) return;
    await attempt(label, () => act(typed), view);
  };
  return button(label, why, click, view);
}
