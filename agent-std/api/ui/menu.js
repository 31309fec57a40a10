// Decides which pages the menu has: those that the token may use, and the rare ones only if there is something on them.

import { Failure, agent, chosen, token } from './api.js';
import { knownDenials } from './parts.js';

/** @typedef {import('./main.js').View} View */

const PAGES = ['overview', 'services', 'nodes', 'boards', 'devices', 'intentions', 'history', 'alerts', 'kv', 'acls'];
/** The pages that the menu may lack. */
const OPTIONAL = ['boards', 'devices', 'intentions', 'kv', 'acls'];
/** Milliseconds after which they are checked again. */
const INTERVAL = 60_000;

/** The browser remembers them, so that the menu does not jump while a page loads. */
const shown = new Set(OPTIONAL.filter((name) => chosen.get(name) === 'yes'));
if (!agent.hasAcls) shown.add('kv');
/** For which datacenter and token they were last checked, and when. */
let probed = { key: '', at: 0 };

/** The names of the menu's pages. @param {string} [current] the open page, which it always has */
export const menu = (current) => PAGES.filter((name) => !OPTIONAL.includes(name) || shown.has(name) || name === current);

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

/** Checks the optional pages, and whether the token may silence alerts, also after a login or a failed request. @param {View} view @param {any} [data] of the page */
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
