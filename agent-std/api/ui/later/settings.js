// Settings. All of them are stored in this browser.

import { applyTheme, chosen, token } from '../api.js';
import { h } from '../dom.js';
import { announce, manual, short } from '../parts.js';
import { menu } from '../routes.js';
import { isUnknownToken, notice, tokenField } from '../states.js';
import { say, titles } from '../text.js';
import { keepSearches, searches } from '../page/lists.js';

/** @param {import('../main.js').View} view @returns {import('../main.js').Page} */
export default function settings(view) {
  const keep = (/** @type {string} */ name, /** @type {string} */ value) => {
    chosen.set(name, value);
    applyTheme();
    announce('Saved');
    view.draw();
  };
  const theme = (/** @type {string} */ value, /** @type {string} */ text) =>
    h('label', { class: 'check', key: value }, h('input', { type: 'radio', name: 'theme', value, checked: chosen.get('theme') === value, onchange: () => keep('theme', value) }), ` ${text}`);
  if (view.local.open === undefined) {
    view.local.open = false;
    view.read('agent/self').then(({ Member }) => {
      view.local.open = Member.Tags.acls === '0';
      view.draw();
    }, (error) => {
      view.local.isWrong = isUnknownToken(error);
      view.draw();
    });
  }
  const saved = ['services', 'nodes', 'boards', 'devices'].flatMap((kind) => searches(kind).map((text) => ({ kind, text })));
  const forget = (/** @type {{kind: string, text: string}} */ { kind, text }) => {
    keepSearches(kind, searches(kind).filter((other) => other !== text));
    view.reload();
  };
  return {
    title: titles.settings,
    menu: 'settings',
    draw: () => [
      h('section', null, h('h2', null, 'Access'), h('p', null, token.get() ? say.hasToken(token.remembered()) : say.noToken), view.local.isWrong && notice(say.badToken), view.local.open ? [h('p', { class: 'notice' }, say.open), h('p', null, manual('security.md#tokens-and-policies', say.aboutAcls))] : menu().includes('acls') && h('p', null, h('a', { href: view.link([view.dc, 'acls']) }, 'Tokens, policies and roles')), tokenField(view)),
      h('fieldset', null, h('legend', null, 'Theme'), theme('', 'System'), theme('light', 'Light'), theme('dark', 'Dark')),
      h('fieldset', null, h('legend', null, 'Keyboard'), h('label', { class: 'check' }, h('input', { type: 'checkbox', checked: chosen.get('keys') !== 'off', onchange: (/** @type {any} */ event) => keep('keys', event.target.checked ? '' : 'off') }), ' ', say.oneKey)),
      saved.length > 0 && h('section', { key: 'saved' }, h('h2', null, 'Saved searches'), h('ul', null, saved.map((one) => h('li', { key: `${one.kind} ${one.text}`, class: 'bar-of-buttons' }, titles[one.kind], ': ', h('code', null, short(one.text)), h('button', { type: 'button', onclick: () => forget(one), 'aria-label': `Remove ${one.text}` }, 'Remove'))))),
      h('section', null, h('h2', null, 'Dashboard'), h('label', null, say.dashboard, ' ', h('input', { type: 'url', class: 'wide', value: chosen.get('dashboard'), placeholder: 'https://dashboard.example/service?name={{Service.Name}}', onchange: (/** @type {any} */ event) => keep('dashboard', event.target.value.trim()) }))),
    ],
  };
}
