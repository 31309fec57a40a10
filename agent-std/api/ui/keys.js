// Keyboard shortcuts for all pages. All except the arrow keys can be switched off in the settings.

import { chosen } from './api.js';
import { h } from './dom.js';
import { dialog } from './parts.js';
import { say } from './text.js';

/** @type {Record<string, string>} */
const PAGES = { o: 'overview', s: 'services', n: 'nodes', b: 'boards', d: 'devices', h: 'history', a: 'alerts', i: 'intentions', k: 'kv' };

/** @param {{go: (page: string) => void}} actions */
export function shortcuts({ go }) {
  let afterG = 0;
  document.addEventListener('keydown', (event) => {
    const target = /** @type {HTMLElement} */ (event.target);
    if (event.ctrlKey || event.metaKey || event.altKey || target.closest('input:not([type=checkbox]), textarea, select, dialog')) return;
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') return step(event, target);
    if (chosen.get('keys') === 'off') return;
    const second = Date.now() - afterG < 1500;
    afterG = event.key === 'g' ? Date.now() : 0;
    if (second && event.key in PAGES) {
      event.preventDefault();
      go(PAGES[event.key]);
    } else if (event.key === '/') {
      const search = /** @type {HTMLElement | null} */ (document.querySelector('main input[type=search]') ?? document.querySelector('input[type=search]'));
      if (search) event.preventDefault();
      search?.focus();
    } else if (event.key === '?') {
      help();
    }
  });
}

/** Moves the focus to the link of the next or previous row. @param {KeyboardEvent} event @param {HTMLElement} target */
function step(event, target) {
  let row = target.closest('tbody tr');
  do row = (event.key === 'ArrowDown' ? row?.nextElementSibling : row?.previousElementSibling) ?? null;
  while (row && !row.querySelector('a, summary'));
  const next = /** @type {HTMLElement | null | undefined} */ (row?.querySelector('a, summary'));
  if (next) event.preventDefault();
  next?.focus();
}

function help() {
  const keys = say.shortcuts.map(([key, what]) => h('div', { key }, h('dt', null, h('kbd', null, key)), h('dd', null, what)));
  dialog('Keyboard shortcuts', h('dl', { class: 'facts' }, keys), ['Close']);
}
