// Opens the page for the current address, keeps its data up to date, and draws it. Start reading here.

import { Failure, SILENCE, agent, applyTheme, call, isAnonymous, onTokenChange, token } from './api.js';
import { h, render } from './dom.js';
import { shortcuts } from './keys.js';
import { follow, isCrowded } from './live.js';
import { announce, attempt, logIn, manual, path } from './parts.js';
import { moment, say, span, titles } from './text.js';
import { failed, notice } from './states.js';
import { find, load, menu, names, resetMenu, updateMenu } from './routes.js';

/**
 * @typedef {object} Page a page, as the functions in `page/` and `later/` return it
 * @property {string} title
 * @property {string} [menu] its entry in the menu
 * @property {[string, any][]} [up] addresses and names of the pages above it
 * @property {string} [path] the endpoint with its data, below `/v1/`
 * @property {Record<string, any>} [query]
 * @property {(answer: any, view: View) => Promise<any>} [more] reads further data for each answer
 * @property {boolean} [early] whether it can be drawn before `more` has finished
 * @property {number} [every] milliseconds after which `more` is called again
 * @property {boolean} [fresh] whether all answers must come from the leader
 * @property {boolean} [absent] whether it is also drawn after a 404. Then `data` is null
 * @property {(data: any, more: any, view: View) => any} draw
 *
 * @typedef {object} View what pages can use
 * @property {string} dc
 * @property {URLSearchParams} query of the address
 * @property {Record<string, any>} local state of the page until the user opens another one
 * @property {() => number} now the agent's clock in Unix milliseconds
 * @property {boolean} [frozen] whether nothing can be written, because there is no leader
 * @property {boolean} [refused] whether the token in use may not read the data of the page
 * @property {(names: string[], query?: Record<string, string>) => string} link
 * @property {(values: Record<string, string>) => void} set changes the query of the address
 * @property {(address: string) => void} go
 * @property {(path: string, query?: object, options?: object) => Promise<any>} read sends a request and returns the value of the answer
 * @property {() => void} draw
 * @property {() => void} reload reads everything again, including what was just written
 * @property {(change: () => void) => void} identify changes the token, and forgets everything that the old one has read
 * @property {(name: string) => Promise<any>} load loads a module of `later/`
 * @property {(text: string, act: () => Promise<any>) => void} offer offers to undo something for 30 seconds
 */

/** Milliseconds without an answer after which grey bars are shown, and after which a message and a button are added. */
const OUTLINE = 200;
const LONG = 3000;
/** Milliseconds between two updates of the displayed ages. */
const TICK = 10_000;
/** Milliseconds between two questions whether there is a leader. */
const LEADER = 2000;
/** Milliseconds since the last contact with a leader that stand for “never”: a server has just started. */
const NEVER = 1e11;
/** Milliseconds after a change in which the leader has recorded it in the history. */
const RECORDED = 2000;
/** Milliseconds in which something can be undone. */
const UNDO = 30_000;

const root = /** @type {HTMLElement} */ (document.getElementById('app'));
/** @type {Page} */
let page;
/** @type {View} */
let view;
let stop = () => {};
/** @type {{answer?: import('./api.js').Answer, more?: any, received: number, failure?: Failure, began: number, restore?: number}} */
let state = { received: 0, began: 0 };
/** @type {string[]} */
let datacenters = [];
/** What the agent knows about the servers while there is no leader. @type {{Since: number, Failed: string[]} | undefined} */
let leaderless;
/** Number of opened pages. It is the key of the main element, so each page begins with new elements. */
let opened = 0;
/** The address of the page that is shown. */
let address = '';
/** Whether the next drawing is the first one of a page that the user has opened. */
let arrives = false;
/** The last change that can be undone. @type {{text: string, act: () => Promise<any>} | undefined} */
let undo;
/** The results below the search field. @type {any} */
let results;
/** The agent's clock minus that of this computer, which may be wrong. */
let clockOffset = 0;

/** @param {string[]} names @param {Record<string, string>} [query] */
function link(names, query) {
  const search = new URLSearchParams(query).toString();
  return agent.path + names.map(encodeURIComponent).join('/') + (search && `?${search}`);
}

/**
 * Opens the page for the current address.
 * @param {boolean} [keep] keeps the state of the page and its content until there are new data
 * @param {boolean} [written] whether the new data must include what was just written
 */
function open(keep, written) {
  // In the addresses of Consul's first web UI, the path comes after `#`.
  if (location.hash.startsWith('#/')) history.replaceState(null, '', agent.path + location.hash.slice(2));
  const [first] = names();
  const dc = !first || first === 'settings' || first === 'setting' ? agent.dc : first;
  const before = keep ? view?.local : undefined;
  if (dc !== view?.dc) leaderless = undefined;
  view = { dc, query: new URLSearchParams(location.search), local: before ?? {}, now: () => Date.now() + clockOffset, link, set, go, draw, read, offer, load: (name) => load(view, name), reload: () => open(true, true), identify };
  const found = find(view);
  if (Array.isArray(found)) {
    history.replaceState(history.state, '', link(found) + location.search);
    return open();
  }
  address = location.href;
  stop();
  if (!keep) opened++;
  page = found;
  document.title = `${page.title} – ${dc} – Lictor`;
  state = { ...(keep ? state : { received: 0 }), failure: undefined, began: Date.now(), restore: keep ? state.restore : history.state?.scroll };
  if (page.path) {
    const own = page;
    let timer = 0;
    const ask = async (pause = own.every) => {
      clearTimeout(timer);
      try {
        const more = await own.more?.(state.answer?.value, view);
        if (own !== page) return;
        state.more = more;
        draw();
      } catch (error) {
        if (own !== page) return;
        if (!(error instanceof Failure)) throw error;
        if (error.status === 403) state.more = undefined;
        fail(error);
      }
      clearTimeout(timer);
      if (own.every) timer = setTimeout(() => ask(), pause);
    };
    const end = follow(
      page.path,
      { dc: view.dc, ...page.query },
      (answer) => {
        clockOffset = answer.date - Date.now();
        // Only the overview has this field. The settings may have changed since the page was loaded.
        agent.readOnly = answer.value?.ReadOnly ?? agent.readOnly;
        const hasChanged = state.answer && (written || state.answer.index !== answer.index);
        Object.assign(state, { answer, received: Date.now(), failure: undefined });
        // These requests take as long as the one for the page's own data, so they are sent after it.
        updateMenu(view, answer.value);
        const asks = own.more && (answer.value !== null || own.absent);
        if (!asks || own.early) draw();
        if (asks) ask(hasChanged ? RECORDED : own.every);
      },
      (failure) => {
        // The token may have been deleted, so the page must not go on showing what it has read. Only text that the user has not
        // saved stays, until the user logs in, logs out or leaves.
        if (failure.status === 403 && !view.local.changed) state.answer = state.more = undefined;
        fail(failure);
      },
      { first: written, always: page.fresh },
    );
    stop = () => {
      clearTimeout(timer);
      end();
    };
    setTimeout(draw, OUTLINE);
    setTimeout(draw, LONG);
  } else {
    stop = () => {};
    updateMenu(view);
    draw();
  }
}

/** @param {Failure} failure */
function fail(failure) {
  state.failure = failure;
  draw();
}

/** @param {string} path @param {object} [query] @param {object} [options] */
const read = async (path, query, options) => (await call(path, { dc: view.dc, ...query }, options)).value;

/** @param {Record<string, string>} values */
function set(values) {
  const query = new URLSearchParams(location.search);
  Object.entries(values).forEach(([name, value]) => (value ? query.set(name, value) : query.delete(name)));
  const search = query.toString();
  // A new entry in the browser's history for each letter of a search would make the button “Back” useless.
  history.replaceState(history.state, '', location.pathname + (search && `?${search}`));
  open(true);
}

/** @param {string} text @param {() => Promise<any>} act */
function offer(text, act) {
  const offered = { text, act };
  undo = offered;
  setTimeout(() => {
    if (undo !== offered) return;
    undo = undefined;
    draw();
  }, UNDO);
}

/** Opens another page, unless the user wants to keep unsaved text. @param {string} address */
function go(address) {
  if (!mayLeave()) return;
  history.replaceState({ scroll: scrollY }, '');
  history.pushState(null, '', address);
  arrives = true;
  open();
  scrollTo(0, 0);
}

/** Changes the token, unless the user wants to keep unsaved text. @param {() => void} change */
function identify(change) {
  if (!mayLeave()) return;
  change();
  arrives = true;
  forget();
}

/** Opens the page again without anything that was read before, because another token may not read it. */
function forget() {
  undo = undefined;
  agent.cannotSilence = '';
  resetMenu();
  open(false, true);
  readDatacenters();
}

/** Logs in with the secret in a link of `lictor acl on-call`, and removes it from the address. Returns whether there was one. */
function takeTokenFromLink() {
  const secret = new URLSearchParams(location.hash.slice(1)).get('token');
  if (secret === null) return false;
  history.replaceState(null, '', location.pathname + location.search);
  const [before, wasRemembered] = [token.get(), token.remembered()];
  // The link of each alert opens a new tab.
  token.set(secret, true);
  // A link whose token was revoked must not end a login that works.
  if (before) call('acl/token/self').catch((failure) => failure.status === 403 && view.identify(() => token.set(before, wasRemembered)));
  return true;
}

/** From another machine, even this may need a token. */
function readDatacenters() {
  call('catalog/datacenters').then(({ value }) => {
    datacenters = value;
    draw();
  }, () => {});
}

const mayLeave = () => !view.local.changed || confirm(say.unsaved);

/** Whether the content is older than that of a live page can be, for example because its tab was hidden. */
const isOld = () => Boolean(state.answer) && Date.now() - state.received > SILENCE;

/** The state of the connection, for the header. */
function connection() {
  if (view.frozen) return h('span', { class: 'status critical' }, h('span', { 'aria-hidden': 'true' }, '✖ '), say.leaderless);
  if (!page.path) return null;
  if (view.refused) return h('span', { class: 'dim' }, say.noAccess);
  if (state.failure) return h('span', { class: 'status critical' }, h('span', { 'aria-hidden': 'true' }, '✖ '), [0, 429].includes(state.failure.status) ? say.lost : say.failing);
  if (isOld()) return h('span', { class: 'dim' }, say.outOfDate);
  return h('span', { class: 'dim' }, h('span', { class: 'status passing', 'aria-hidden': 'true' }, '● '), isCrowded() ? say.polling : say.live);
}

function header() {
  const entry = (/** @type {string} */ name) =>
    h('a', { key: name, href: link([view.dc, name]), 'aria-current': page.menu === name && 'page' }, titles[name]);
  const choose = (/** @type {any} */ { target }) => {
    go(link([target.value, 'overview']));
    // The user may have chosen to stay on this page, because of unsaved text.
    target.value = view.dc;
  };
  const all = [...new Set([view.dc, ...datacenters])];
  return h(
    'header',
    null,
    h('a', { class: 'skip', href: '#main', onclick: skip }, 'Skip to content'),
    h('a', { class: 'brand', href: link([view.dc, 'overview']) }, 'Lictor'),
    all.length > 1
      ? h('select', { 'aria-label': 'Datacenter', onchange: choose }, all.map((name) => h('option', { key: name, value: name, selected: name === view.dc }, name)))
      : h('strong', { class: 'dc' }, view.dc),
    h('nav', { 'aria-label': 'Pages' }, menu(page.menu).map(entry)),
    h('form', { role: 'search', onsubmit: findAll }, h('input', { type: 'search', name: 'text', maxlength: 256, onfocus: suggest, placeholder: titles.search, 'aria-label': titles.search, autocomplete: 'off', role: 'combobox', 'aria-expanded': `${Boolean(results)}`, 'aria-controls': 'results', 'aria-autocomplete': 'list' }), results),
    h('span', { class: 'connection' }, agent.readOnly && h('span', { class: 'dim' }, say.readOnly, ' '), connection()),
    h('a', { href: link(['settings']), 'aria-current': page.menu === 'settings' && 'page' }, titles.settings),
    manual('ui.md', say.manual),
    isAnonymous() && h('button', { type: 'button', class: 'main', onclick: () => logIn(view) }, 'Log in'),
  );
}

/** Shows results below the search field while the user types. */
async function suggest(/** @type {any} */ event) {
  event.currentTarget.onfocus = null;
  const module = await load(view, 'suggest');
  module?.default(event.target, () => view, (/** @type {any} */ found) => {
    results = found;
    draw();
  });
}

/** Searches services, nodes and keys. @param {SubmitEvent} event */
function findAll(event) {
  event.preventDefault();
  const field = /** @type {any} */ (event.target).elements.text;
  if (!field.value.trim()) return;
  go(link([view.dc, 'search'], { filter: field.value }));
  field.value = '';
  results = undefined;
}

/** @param {Event} event */
function skip(event) {
  event.preventDefault();
  document.getElementById('main')?.focus();
}

function undoNotice() {
  if (!undo) return null;
  const { text, act } = undo;
  const click = () => {
    undo = undefined;
    attempt('Undo', act, view);
  };
  return h('p', { class: 'notice', key: 'undo' }, text, ' ', h('button', { type: 'button', onclick: click }, 'Undo'));
}

/** Explains errors and missing leaders, above the content. */
function problem() {
  const { answer, failure, received } = state;
  const age = (/** @type {number} */ more) => (answer ? say.age(span(Math.max(1000, more + Date.now() - received))) : '');
  const why = view.frozen && notice(
    [h('strong', null, say.noLeader(leaderless?.Since ? moment(leaderless.Since, view.now()) : '')), leaderless?.Failed.length ? [' ', say.failedServers(leaderless.Failed)] : [' ', say.perhapsCutOff]],
    [manual('servers.md#recovering-from-the-loss-of-a-majority', say.recover), '. ', answer && (answer.leader || answer.contact < NEVER) && age(answer.leader ? 0 : answer.contact)],
    null,
    'leader',
  );
  // Without a leader, all errors of servers have this cause.
  if (failure && !(why && failure.status === 500)) return [why, failed(failure, age(0), view, page)];
  if (!failure && isOld()) return [why, notice(say.waiting(page.title), age(0))];
  if (answer?.value === null && !page.absent) return [why, failed(new Failure(404, ''), '', view, page)];
  return why;
}

/** Finds out whether there is a leader. A blocking query would only say so when it ends. */
async function watchLeader() {
  const { dc } = view;
  if (!document.hidden) {
    try {
      const { value } = await call('internal/ui/list/leader', { dc });
      const since = Math.min(value.Since || Infinity, leaderless?.Since || Infinity);
      // A pool without servers needs no leader.
      const next = value.Leader || (!value.Servers && dc === agent.dc) ? undefined : { Since: since === Infinity ? 0 : since, Failed: value.Failed };
      // The page's answer may be from before a leader was elected.
      const isOver = value.Leader && state.answer?.leader === false;
      if (dc === view.dc && (isOver || JSON.stringify(next) !== JSON.stringify(leaderless))) {
        leaderless = next;
        if (isOver && state.answer) state.answer.leader = true;
        draw();
      }
    } catch (error) {
      // The requests of the page itself show why there is no answer.
      if (!(error instanceof Failure)) throw error;
    }
  }
  setTimeout(watchLeader, LEADER);
}

/** Whether the page has all data that it needs. */
const isComplete = () => state.answer && (!page.more || page.early || state.more !== undefined);

function content() {
  if (!page.path) return page.draw(undefined, undefined, view);
  if (state.answer?.value === null && !page.absent) return null;
  if (state.answer && isComplete()) return page.draw(state.answer.value, state.more, view);
  const waited = Date.now() - state.began;
  if (state.failure || waited < OUTLINE) return null;
  return h(
    'div',
    { class: 'outline', 'aria-busy': 'true' },
    waited >= LONG && h('p', { role: 'status' }, say.waiting(page.title), ' ', h('button', { type: 'button', onclick: () => history.back() }, 'Cancel')),
    [1, 2, 3, 4].map((row) => h('div', { key: `${row}` })),
  );
}

function draw() {
  const text = state.failure?.message ?? '';
  view.refused = state.failure?.status === 403;
  view.frozen = state.failure?.status !== 0 && !text.includes('No known Consul servers') && (Boolean(leaderless) || state.answer?.leader === false || text.includes('No cluster leader'));
  render(root, header(), h('main', { id: 'main', tabindex: '-1', key: `${opened}` }, page.up && path(page.up), h('h1', null, page.title), undoNotice(), view.local.missing, view.local.outcome, problem(), content()), h('footer', null, `Lictor ${agent.version} on ${agent.node}`));
  if (arrives) {
    arrives = false;
    // Move the focus to the new content, because browsers only do this for pages that they load themselves. The menu of
    // datacenters keeps the focus, so that the arrow keys still work in it.
    if (!document.activeElement?.matches('header select')) document.getElementById('main')?.focus({ preventScroll: true });
    announce(page.title);
  }
  if (state.restore !== undefined && isComplete()) {
    scrollTo(0, state.restore);
    state.restore = undefined;
  }
}

document.addEventListener('click', (event) => {
  const target = /** @type {Element} */ (event.target).closest('a');
  const plain = event.button === 0 && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  if (!target || !plain || event.defaultPrevented || target.target || target.origin !== location.origin) return;
  if (!target.pathname.startsWith(agent.path)) return;
  event.preventDefault();
  go(target.href);
});
addEventListener('beforeunload', (event) => {
  if (view.local.changed) event.preventDefault();
});
// Another tab has logged in or out, with a token that is remembered on this computer.
onTokenChange(forget);
history.scrollRestoration = 'manual';
addEventListener('popstate', () => {
  // A link that only adds a fragment does not load the page again.
  if (takeTokenFromLink()) return forget();
  // The browser has already changed the address. A new entry in its history brings the old address back.
  if (!mayLeave()) return history.pushState(null, '', address);
  document.querySelector('dialog')?.close();
  arrives = true;
  open();
});
addEventListener('resize', draw);
setInterval(() => document.hidden || draw(), TICK);
// A tab that was hidden says how old its content is, unless the next answer arrives at once.
document.addEventListener('visibilitychange', () => setTimeout(draw, OUTLINE));
applyTheme();
shortcuts({ go: (name) => go(link([view.dc, name])) });
takeTokenFromLink();
open();
setTimeout(watchLeader, 1000);
readDatacenters();
