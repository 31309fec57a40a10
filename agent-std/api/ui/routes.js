// The ways to the pages: their addresses, and the menu. Addresses of Consul's web UI lead to the same pages.

import { Failure, agent, chosen, token } from './api.js';
import { h } from './dom.js';
import { knownDenials } from './parts.js';
import { say, titles } from './text.js';
import { nodes, services } from './page/lists.js';
import node from './page/node.js';
import overview from './page/overview.js';
import service from './page/service.js';

/** @typedef {import('./main.js').Page} Page @typedef {import('./main.js').View} View */

/** Modules that are only loaded when a page needs them. @type {Record<string, () => Promise<any>>} */
const LATER = {
  acls: () => import('./later/acls.js'),
  alerts: () => import('./later/alerts.js'),
  board: () => import('./later/board.js'),
  boards: () => import('./later/boards.js'),
  bulk: () => import('./later/bulk.js'),
  crashes: () => import('./later/crashes.js'),
  devices: () => import('./later/devices.js'),
  folder: () => import('./later/folder.js'),
  history: () => import('./later/history.js'),
  intentions: () => import('./later/intentions.js'),
  key: () => import('./later/key.js'),
  plots: () => import('./later/plots.js'),
  queries: () => import('./later/queries.js'),
  search: () => import('./later/search.js'),
  sessions: () => import('./later/sessions.js'),
  settings: () => import('./later/settings.js'),
  suggest: () => import('./later/suggest.js'),
  watch: () => import('./later/watch.js'),
};
/** The loaded ones. @type {Record<string, any>} */
const loaded = {};

/** The pages of the menu, in its order. */
const MENU = ['overview', 'services', 'nodes', 'boards', 'devices', 'intentions', 'history', 'alerts', 'kv', 'acls'];
/** The pages that the menu may lack. */
const OPTIONAL = ['boards', 'devices', 'intentions', 'kv', 'acls'];
/** Milliseconds after which they are checked again. */
const INTERVAL = 60_000;

/** The browser remembers them, so that the menu does not jump while a page loads. */
const shown = new Set(OPTIONAL.filter((name) => chosen.get(name) === 'yes'));
if (!agent.hasAcls) shown.add('kv');
/** For which datacenter and token they were last checked, and when. */
let probed = { key: '', at: 0 };

/** The decoded parts of the address below the path of the web UI. */
export function names() {
  const rest = location.pathname.slice(agent.path.length);
  return rest.split('/').filter(Boolean).map(decoded);
}

/** @param {string} name */
function decoded(name) {
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

/** Returns a page, or the parts of another address to redirect to. @param {View} view @returns {Page | string[]} */
export function find(view) {
  const [dc, kind, name, ...rest] = names();
  if (!dc) return [agent.dc, 'overview'];
  if (dc === 'settings' || dc === 'setting') return later(view, 'settings', titles.settings, (make) => make(view));
  switch (kind) {
    case undefined:
      return [dc, 'overview'];
    case 'overview':
      return overview(view);
    case 'services': {
      if (!name) return services(view);
      if (rest[0] === 'intentions' && rest.length === 2) return [dc, ...rest];
      // Consul's versions have different addresses for instances. Some of their pages are sections here.
      const [place, id] = rest[0] === 'instances' ? rest.slice(1) : rest;
      return service(view, name, id ? { node: place, id } : undefined, id ? undefined : rest[0]);
    }
    case 'nodes':
      return name ? node(view, name, rest[0]) : nodes(view);
    case 'kv':
      return keyPage(view);
    case 'acls':
      return later(view, 'acls', titles.acls, (make) => make(view, name, rest.join('/')));
    case 'intentions':
    case 'watch':
      return later(view, kind, titles[kind], (make) => make(view, name));
    case 'alerts':
    case 'boards':
    case 'devices':
    case 'history':
    case 'queries':
    case 'search':
    case 'sessions':
      return later(view, kind, titles[kind], (make) => make(view));
    default:
      return { title: kind, draw: () => h('p', null, say.noPage(kind)) };
  }
}

/** A page of a module that may have to be loaded first. @param {View} view @param {string} name @param {string} title while it is loaded @param {(make: any) => Page} make @returns {Page} */
function later(view, name, title, make) {
  if (loaded[name]) return make(loaded[name].default);
  // Unlike `reload`, this does not wait for a leader.
  load(view, name).then((found) => found && view.set({}));
  return { title, draw: () => null };
}

/** Loads one of these modules. If that fails, the page says so, and the result is `undefined`. @param {View} view @param {string} name */
export async function load(view, name) {
  try {
    return (loaded[name] ??= await LATER[name]());
  } catch {
    // The agent was updated, or does not answer.
    const again = () => location.reload();
    view.local.missing = h('p', { class: 'notice', role: 'alert', key: 'missing' }, say.old, ' ', h('button', { type: 'button', onclick: again }, 'Reload'));
    view.draw();
    return undefined;
  }
}

/** The address contains the key. A last part `edit` or `create` selects the editor. @param {View} view */
function keyPage(view) {
  const path = location.pathname.slice(view.link([view.dc, 'kv']).length + 1);
  const name = path.split('/').map(decoded).join('/');
  const cut = (/** @type {string} */ end) => (name === end ? '' : name.slice(0, -end.length - 1));
  if (name === 'create' || name.endsWith('/create')) return later(view, 'key', 'New key', (make) => make(view, cut('create') && `${cut('create')}/`, true));
  if (name.endsWith('/edit')) return later(view, 'key', cut('edit').split('/').pop() ?? '', (make) => make(view, cut('edit'), false));
  return later(view, 'folder', titles.kv, (make) => make(view, name && !name.endsWith('/') ? `${name}/` : name));
}

/** The names of the menu's pages. @param {string} [current] the open page, which it always has */
export const menu = (current) => MENU.filter((name) => !OPTIONAL.includes(name) || shown.has(name) || name === current);

/** Forgets what the former token could use. */
export function resetMenu() {
  probed = { key: '', at: 0 };
  if (!agent.hasAcls) return;
  for (const name of ['intentions', 'kv', 'acls']) note(name, false);
}

/** @param {string} name @param {boolean} isShown */
function note(name, isShown) {
  shown[isShown ? 'add' : 'delete'](name);
  chosen.set(name, isShown ? 'yes' : '');
}

/**
 * Leaves in the menu the pages that the token may use, and the rare ones only if there is something on them. It also checks whether the
 * token may silence alerts.
 * @param {View} view @param {any} [data] of the page
 */
export async function updateMenu(view, data) {
  const kinds = data?.Kinds?.Counts;
  if (kinds?.board) note('boards', true);
  if (kinds?.sleeping || kinds?.mqtt) note('devices', true);
  const key = `${view.dc} ${token.get()}`;
  if (probed.key === key && Date.now() - probed.at < INTERVAL) return;
  const own = (probed = { key, at: Date.now() });

  /** Reads the first row of a page's list. @param {string} name @param {string} list @param {(answer: any) => boolean} isUseful */
  const probe = async (name, list, isUseful) => {
    try {
      const answer = await view.read(`internal/ui/list/${list}`, { limit: 1, stale: '1' });
      if (own === probed) note(name, isUseful(answer));
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      if (error.status !== 403) own.at = 0;
      else if (own === probed) note(name, false);
    }
    view.draw();
  };
  // An answer that ACLs have filtered does not prove that there is nothing.
  for (const name of ['boards', 'devices']) probe(name, name, (answer) => answer.Total > 0 || (answer.Hidden && shown.has(name)));

  const denied = await knownDenials(view, [['on_call']], [['acl', '', 'read']], [['key', '', 'read']], [['intention', '*', 'read']]);
  if (own !== probed) return;
  if (!denied) {
    // The menu stays as it is until the agent answers.
    own.at = 0;
    return;
  }
  const [cannotSilence, noAcls, noKeys, noIntentions] = denied;
  agent.cannotSilence = cannotSilence;
  note('acls', Boolean(token.get()) && !noAcls);
  // A token that may not read all keys may still read some.
  if (noKeys) probe('kv', 'keys', (answer) => answer.Total > 0);
  else note('kv', true);
  probe('intentions', 'mesh', (answer) => answer.Total > 0 || (answer.Enabled && !noIntentions));
  view.draw();
}
