// The editor for one key, and the form that creates one. It is a plain text field, because large values freeze code editors.

import { agent } from '../api.js';
import { h } from '../dom.js';
import { action, announce, attempt, dialog, facts, look, short, since } from '../parts.js';
import { counted, number, say } from '../text.js';
import { address, escaped, isPlain, breadcrumbs } from './folder.js';
import { create, transact } from './bulk.js';
import { bytes, content, difference, hexadecimal, jsonError, size } from './values.js';

/** @typedef {import('../main.js').View} View */

/** When and by whom a key was written. Its writer is unknown if ACLs were off. @param {any} entry @param {any} token the writer's, if it may be read @param {View} view */
const written = (entry, token, view) => [
  since(Date.parse(entry.ModifyTime), view.now()),
  ' ago',
  entry.ModifyAccessorID && [' by ', token ? h('a', { href: view.link([view.dc, 'acls', 'tokens', token.AccessorID]) }, short(token.Description || token.AccessorID)) : h('code', null, entry.ModifyAccessorID)],
];

/** Milliseconds without typing after which the text is read: reading a large text after each letter would slow down typing. */
const PAUSE = 300;
let pause = 0;

/**
 * `view.local` has these fields: `base` is the entry that the user's text began with; `typed` is the text when it was last
 * read; `changed` says whether it differs from the base; `sent` is the text that was last saved from here.
 * @param {View} view @param {string} name @param {boolean} isNew `name` is the folder of the new key
 * @returns {import('../main.js').Page}
 */
export default function key(view, name, isNew) {
  const { local } = view;
  const path = `kv/${escaped(name)}`;
  const field = () => /** @type {HTMLTextAreaElement | null} */ (document.querySelector('.editor'));

  /** Reads the text, and finds out whether it still has changes. */
  const readText = () => {
    clearTimeout(pause);
    local.typed = field()?.value ?? '';
    local.changed = local.typed !== (local.base ? content(local.base).text : '');
  };
  const onType = (/** @type {Event} */ { target }) => {
    clearTimeout(pause);
    pause = setTimeout(() => {
      // The user may have opened another page in the meantime.
      if (!(/** @type {Element} */ (target).isConnected)) return;
      readText();
      view.draw();
    }, PAUSE);
    if (local.changed) return;
    local.changed = true;
    view.draw();
  };
  /** Replaces the text by that of an entry. @param {any} entry */
  const replaceText = (entry) => {
    clearTimeout(pause);
    const { text } = content(entry);
    Object.assign(local, { base: entry, typed: text, changed: false });
    const shown = field();
    if (shown && text !== undefined) shown.value = text;
  };

  /**
   * Writes a key, unless somebody else has changed it.
   * @param {string} target
   * @param {number} index `ModifyIndex` of the entry that is replaced, or 0 for a new key
   * @param {string | Uint8Array} value
   * @param {number} flags
   */
  const write = async (target, index, value, flags) => {
    if (!Number.isSafeInteger(flags)) throw new Error(say.largeFlags(target));
    const done = await view.read(`kv/${escaped(target)}`, { cas: index, flags: flags || undefined }, { method: 'PUT', body: value });
    if (!done) throw new Error(index ? say.keyChangedMeanwhile : say.keyExists(target));
  };

  const createKey = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const target = name + /** @type {any} */ (event.target).elements.name.value;
    if (!isPlain(target) || !target || target.endsWith('/')) return dialog('New key', h('p', null, say.badName), ['Close']);
    attempt('Create', async () => {
      await write(target, 0, field()?.value ?? '', 0);
      clearTimeout(pause);
      local.changed = false;
      view.go(address(view, target, 'edit'));
    }, view);
  };

  const save = () => attempt('Save', async () => {
    readText();
    const { base, typed } = local;
    // The blocking query of the page may return the new entry before this request is answered.
    local.sent = typed;
    // Text fields replace all line ends by `\n`.
    await write(name, base.ModifyIndex, content(base).hasReturns ? typed.replace(/\n/g, '\r\n') : typed, base.Flags);
    // The user may have typed more in the meantime.
    local.changed = field()?.value !== typed;
    view.offer(say.saved, async () => {
      const [now] = (await view.read(path, {}, { missing: true })) ?? [];
      if (!now || content(now).text !== typed) throw new Error(say.keyChangedMeanwhile);
      await write(name, now.ModifyIndex, bytes(base.Value), base.Flags);
    });
  }, view);

  /** @param {boolean} isForeign whether the user has to resolve a conflict first */
  const saveButton = (isForeign) =>
    // Browsers take the focus from a button with `disabled`, which would happen after each save.
    h('button', { type: 'button', class: look('Save'), disabled: isForeign || view.frozen, 'aria-disabled': !local.changed && 'true', onclick: () => local.changed && save() }, 'Save');

  const shortcut = (/** @type {KeyboardEvent} */ event) => {
    if (event.key.toLowerCase() !== 's' || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    if (local.changed) save();
  };

  /** Says whether a text that looks like JSON is valid. @param {string} text */
  const json = (text) => {
    if (!/^\s*[[{]/.test(text)) return null;
    const error = jsonError(text);
    const format = () => {
      const shown = field();
      if (!shown) return;
      try {
        shown.value = `${JSON.stringify(JSON.parse(shown.value), null, 2)}\n`;
      } catch {
        // The text has become invalid since the page was last drawn. Drawing it again shows the error.
      }
      readText();
      view.draw();
    };
    return error
      ? h('span', { class: 'status warning' }, h('span', { 'aria-hidden': 'true' }, '▲ '), say.notJson(error))
      : [h('span', { class: 'dim' }, 'valid JSON'), !agent.readOnly && h('button', { type: 'button', onclick: format }, 'Format')];
  };

  /** What to do if somebody else has written or deleted the key while the user was typing. @param {any} entry */
  const conflict = (entry) => {
    const overwrite = () => {
      local.base = entry ?? { ...local.base, ModifyIndex: 0 };
      save();
    };
    return h(
      'div',
      { class: 'notice', key: 'conflict' },
      h('p', { role: 'alert' }, entry ? say.keyChanged : say.keyDeleted),
      h('div', { class: 'bar-of-buttons' }, entry && h('button', { type: 'button', onclick: () => (replaceText(entry), view.draw()) }, 'Use theirs'), h('button', { type: 'button', onclick: overwrite }, 'Keep mine')),
      entry && h('details', null, h('summary', null, 'Show difference'), h('pre', { class: 'difference', tabindex: '0' }, difference(content(entry).text ?? '', local.typed).map(([sign, line], at) => h('div', { key: `${at}`, class: sign === '-' ? 'critical' : sign === '+' ? 'passing' : '' }, `${sign} ${line}`)))),
    );
  };

  if (isNew) {
    return {
      title: 'New key',
      menu: 'kv',
      draw: () => h('form', { onsubmit: createKey }, breadcrumbs(view, name), h('p', null, h('label', null, `Name: ${name}`, h('input', { name: 'name', required: true, autocomplete: 'off', spellcheck: 'false' }))), h('textarea', { class: 'editor', 'aria-label': 'Value', spellcheck: 'false', oninput: onType }), h('p', null, h('button', { class: look('Create'), disabled: view.frozen }, 'Create'))),
    };
  }
  return {
    title: name.split('/').pop() || name,
    menu: 'kv',
    path,
    absent: true,
    // An old answer of another server would bring back a value that has been replaced.
    fresh: true,
    early: true,
    async more(found) {
      const { Session: locked, ModifyAccessorID: writer } = found?.[0] ?? {};
      const [sessions, token] = await Promise.all([locked && view.read(`session/info/${locked}`).catch(() => []), writer && view.read(`acl/token/${writer}`).catch(() => null)]);
      return { session: sessions?.[0], writer: token };
    },
    draw(found, { session, writer } = {}) {
      const entry = found?.[0];
      if (!entry && !local.changed) {
        // The key may come back, for example by “Undo”. Then the editor begins again.
        local.base = undefined;
        return [breadcrumbs(view, name), h('p', { class: 'notice' }, say.gone(`“${name}”`))];
      }
      let isForeign = !entry || (local.base && entry.ModifyIndex > local.base.ModifyIndex);
      if (entry && isForeign && local.sent !== undefined && content(entry).text === local.sent) {
        // The new entry is the one that this page has saved.
        local.base = entry;
        readText();
        isForeign = false;
      } else if (!local.base || (isForeign && !local.changed)) {
        if (local.base) announce(say.valueChanged);
        replaceText(entry);
        isForeign = false;
      }
      const { base, typed } = local;
      const { text, isVisible } = content(base);
      const remove = entry && action('Delete…', say.deleteKey(name), async () => {
        if (!(await view.read(path, { cas: entry.ModifyIndex }, { method: 'DELETE' }))) throw new Error(say.keyChangedMeanwhile);
        local.changed = false;
        view.offer(say.deleted, () => transact(view, [[create(entry)]]));
      }, view);
      return [
        breadcrumbs(view, name),
        entry && facts({ Size: counted(size(entry), 'byte'), Flags: number(entry.Flags), Index: `${entry.ModifyIndex}`, Written: entry.ModifyTime && written(entry, writer, view), 'Locked by': entry.Session && [session?.ID === entry.Session && [h('a', { href: view.link([view.dc, 'nodes', session.Node, 'lock-sessions']) }, short(session.Node)), ' '], h('code', null, entry.Session)] }),
        isForeign && conflict(entry),
        text === undefined
          ? [h('p', { class: 'dim' }, say.notText), h('pre', { class: 'difference hex', tabindex: '0' }, hexadecimal(base))]
          : h('textarea', { class: 'editor', 'aria-label': 'Value', spellcheck: 'false', oninput: onType, onkeydown: shortcut, key: 'editor', readonly: agent.readOnly, value: typed }),
        h('div', { class: 'bar-of-buttons' }, text !== undefined && !agent.readOnly && saveButton(isForeign), remove, text !== undefined && json(typed), !isVisible && h('span', { class: 'dim' }, say.invisible)),
      ];
    },
  };
}
