// The editor for one token, policy or role.

import { agent, token } from '../api.js';
import { h } from '../dom.js';
import { action, attempt, copied, dialog, facts, look, short } from '../parts.js';
import { exact, say, titles } from '../text.js';
import { KINDS, displayName, kinds } from './acls.js';

/** IDs of the built-in policy `global-management` and of the anonymous token. They cannot be deleted. */
const MANAGEMENT = '00000000-0000-0000-0000-000000000001';
const READ_ONLY = '00000000-0000-0000-0000-000000000002';
const ANONYMOUS = '00000000-0000-0000-0000-000000000002';

/** @typedef {import('../main.js').View} View */

/** Identities are edited as lines with a name and datacenters. */
const IDENTITIES = {
  ServiceIdentities: {
    label: say.serviceIdentities,
    write: (/** @type {any} */ one) => [one.ServiceName, one.Datacenters?.join()].filter(Boolean).join(' '),
    read: (/** @type {string} */ name, /** @type {string[]} */ dcs) => ({ ServiceName: name, Datacenters: dcs }),
  },
  NodeIdentities: {
    label: say.nodeIdentities,
    write: (/** @type {any} */ one) => `${one.NodeName} ${one.Datacenter}`,
    read: (/** @type {string} */ name, /** @type {string[]} */ dcs) => ({ NodeName: name, Datacenter: dcs[0] ?? agent.dc }),
  },
};

/** @param {View} view @param {string} kind @param {string} id empty for a new entry @returns {import('../main.js').Page} */
export default function editor(view, kind, id) {
  const { one, id: key } = KINDS[kind];
  const { local } = view;
  const isPolicy = kind === 'policies';
  const options = (/** @type {string} */ name) => view.read(`acl/${name}`).catch(() => []);
  return {
    title: id ? titles[one] : `New ${one}`,
    menu: 'acls',
    // A new entry does not exist on the servers yet. The page then reads the policies, which the form needs anyway.
    path: id ? `acl/${one}/${id}` : 'acl/policies',
    fresh: true,
    more: async () => (isPolicy ? (id ? view.read('acl/tokens', { policy: id }).catch(() => []) : []) : Promise.all([options('policies'), kind === 'tokens' ? options('roles') : []])),
    draw(data, more) {
      const entry = id ? data : {};
      const isNewer = !local.draft || local.base.ModifyIndex !== entry.ModifyIndex;
      if (isNewer && (!local.changed || local.sent)) {
        // The user may have typed more since saving.
        if (!local.changed) {
          // If the entry differs from the draft, a new key replaces the form. After saving, both are the same, so the
          // form stays and keeps the focus.
          if (!local.draft || JSON.stringify(cleaned(local.draft)) !== JSON.stringify(cleaned(entry))) local.form = (local.form ?? 0) + 1;
          local.draft = structuredClone(entry);
        }
        Object.assign(local, { base: entry, sent: false });
      }
      const foreign = local.base.ModifyIndex !== entry.ModifyIndex;
      return [
        kinds(view, kind),
        id && h('p', { class: 'lead' }, entry.Name || entry.Description ? h('strong', null, short(displayName(entry))) : h('span', { class: 'dim' }, 'no description'), h('span', { class: 'actions' }, buttons(view, kind, entry))),
        kind === 'tokens' && id && facts({ Accessor: h('code', null, id), 'Valid in': entry.Local ? 'this datacenter' : 'all datacenters', Created: entry.CreateTime && exact(Date.parse(entry.CreateTime)), Expires: entry.ExpirationTime && exact(Date.parse(entry.ExpirationTime)), 'Login by': entry.AuthMethod }),
        kind === 'tokens' && id && secret(view, entry),
        foreign && h('p', { class: 'notice', role: 'alert', key: 'foreign' }, say.entryChanged, ' ', h('button', { type: 'button', onclick: () => (Object.assign(local, { changed: false }), view.draw()) }, 'Use theirs')),
        form(view, kind, id, more),
        isPolicy && more.length > 0 && h('section', { key: 'used' }, h('h2', null, 'Tokens with this policy'), h('ul', null, more.map((/** @type {any} */ row) => h('li', { key: row.AccessorID }, h('a', { href: view.link([view.dc, 'acls', 'tokens', row.AccessorID]) }, short(displayName(row))))))),
      ];
    },
  };

  /** @param {View} view @param {string} kind @param {string} id @param {any} more */
  function form(view, kind, id, more) {
    const { draft } = local;
    const fixed = agent.readOnly || (isPolicy && [MANAGEMENT, READ_ONLY].includes(id));
    const change = (/** @type {string} */ name, /** @type {any} */ value) => {
      draft[name] = value;
      if (!local.changed) {
        local.changed = true;
        view.draw();
      }
    };
    const props = (/** @type {string} */ name) => ({ name, value: draft[name] ?? '', readonly: fixed, autocomplete: 'off', spellcheck: 'false', class: 'wide', oninput: (/** @type {any} */ event) => change(name, event.target.value) });
    const field = (/** @type {string} */ name, /** @type {string} */ label, /** @type {any} */ more = {}) => h('p', { key: name }, h('label', null, label, ' ', h('input', { ...props(name), ...more })));
    const save = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      // Whoever has chosen a policy in the menu expects that it is saved, even without a click on “Add”.
      for (const [name, all] of /** @type {[string, any[]][]} */ (isPolicy ? [] : [['Policies', more[0]], ['Roles', more[1]]])) {
        const menu = /** @type {any} */ (event.target).elements[`add ${name}`];
        const chosen = menu?.value && all.find(({ ID }) => ID === menu.value);
        if (chosen) change(name, [...(draft[name] ?? []), { ID: chosen.ID, Name: chosen.Name }]);
      }
      if (id && !local.changed) return;
      attempt('Save', async () => {
        // The blocking query of the page may return the new entry before this request is answered.
        Object.assign(local, { changed: false, sent: true });
        const written = await view.read(id ? `acl/${one}/${id}` : `acl/${one}`, {}, { method: 'PUT', body: cleaned(draft) }).catch((error) => {
          Object.assign(local, { changed: true, sent: false });
          throw error;
        });
        if (id) local.sent = written.ModifyIndex !== local.base.ModifyIndex;
        else view.go(view.link([view.dc, 'acls', kind, written[key]]));
      }, view);
    };
    return h(
      'form',
      { key: `form ${local.form}`, onsubmit: save },
      kind !== 'tokens' && field('Name', 'Name', { required: true, pattern: isPolicy ? '[A-Za-z0-9_\\-\\/]{1,128}' : '[A-Za-z0-9_\\-]{1,128}', title: say.nameRule }),
      field('Description', 'Description'),
      isPolicy
        ? [
            h('p', { key: 'rules' }, h('label', null, 'Rules', h('textarea', { ...props('Rules'), class: 'editor', placeholder: 'service_prefix "" {\n  policy = "read"\n}' }))),
            h('p', { key: 'dcs' }, h('label', null, say.datacenters[0], help(say.datacenters[1]), h('input', { ...props('Datacenters'), value: draft.Datacenters?.join() ?? '', oninput: (/** @type {any} */ event) => change('Datacenters', list(event.target.value)) }))),
          ]
        : [
            links('Policies', 'policies', more[0]),
            kind === 'tokens' && links('Roles', 'roles', more[1]),
            Object.entries(IDENTITIES).map(([name, { label, write, read }]) => {
              const type = (/** @type {any} */ event) => change(name, event.target.value.split('\n').map((/** @type {string} */ line) => line.trim().split(/\s+/)).filter((/** @type {string[]} */ [first]) => first).map((/** @type {string[]} */ [first, dcs]) => read(first, list(dcs ?? ''))));
              return h('p', { key: name }, h('label', null, label[0], help(label[1]), h('textarea', { class: 'editor few', readonly: fixed, spellcheck: 'false', oninput: type, value: (draft[name] ?? []).map(write).join('\n') })));
            }),
            kind === 'tokens' && !id && h('p', { key: 'local' }, h('label', { class: 'check' }, h('input', { type: 'checkbox', onchange: (/** @type {any} */ event) => change('Local', event.target.checked) }), ' ', say.isLocal)),
            kind === 'tokens' && !id && h('p', { key: 'life' }, h('label', null, say.expires, ' ', h('select', { name: 'ExpirationTTL', onchange: (/** @type {any} */ event) => change('ExpirationTTL', event.target.value || undefined) }, Object.entries(say.lifetimes).map(([value, text]) => h('option', { key: value, value }, text))))),
          ],
      !fixed && h('p', { key: 'save' }, h('button', { class: look('Save'), disabled: view.frozen, 'aria-disabled': Boolean(id) && !local.changed && 'true' }, id ? 'Save' : 'Create')),
    );

    /** Linked policies or roles, and a menu that adds others. @param {string} name @param {string} kind @param {any[]} all */
    function links(name, kind, all) {
      const linked = draft[name] ?? [];
      const free = all.filter(({ ID }) => !linked.some((/** @type {any} */ own) => own.ID === ID)).sort((a, b) => a.Name.localeCompare(b.Name));
      const set = (/** @type {any[]} */ value) => {
        change(name, value);
        view.draw();
      };
      const choose = () => {
        if (local.changed) return;
        local.changed = true;
        view.draw();
      };
      const add = (/** @type {any} */ event) => {
        const chosen = free.find(({ ID }) => ID === event.currentTarget.previousElementSibling.value);
        if (chosen) set([...linked, { ID: chosen.ID, Name: chosen.Name }]);
      };
      return h(
        'fieldset',
        { key: name },
        h('legend', null, name),
        h('ul', { class: 'chips' }, linked.map((/** @type {any} */ own) => h('li', { key: own.ID, class: 'tag' }, h('a', { href: view.link([view.dc, 'acls', kind, own.ID]) }, short(own.Name)), !fixed && h('button', { type: 'button', 'aria-label': `Take ${own.Name} away`, onclick: () => set(linked.filter((/** @type {any} */ other) => other !== own)) }, '✕')))),
        !linked.length && !free.length && h('p', { class: 'dim' }, `There are no ${kind} yet. `, !fixed && h('a', { href: view.link([view.dc, 'acls', kind, 'create']) }, `New ${KINDS[kind].one}`)),
        !fixed && free.length > 0 && h('div', { class: 'bar-of-buttons' }, h('select', { name: `add ${name}`, 'aria-label': name, onchange: choose }, h('option', { key: '', value: '' }, say.choose), free.map((own) => h('option', { key: own.ID, value: own.ID }, short(own.Name)))), h('button', { type: 'button', onclick: add }, 'Add')),
      );
    }
  }
}

/** Explains a field, below its label. @param {string} text */
const help = (text) => h('span', { class: 'help' }, text);

const list = (/** @type {string} */ text) => text.split(',').map((name) => name.trim()).filter(Boolean);

/** A draft without empty lists and without the fields that servers set. @param {any} draft */
function cleaned(draft) {
  const { CreateIndex, ModifyIndex, CreateTime, Hash, ...rest } = draft;
  return Object.fromEntries(Object.entries(rest).filter(([, value]) => !Array.isArray(value) || value.length));
}

/** Buttons that clone and delete the entry. @param {View} view @param {string} kind @param {any} entry */
function buttons(view, kind, entry) {
  const { one, id: key } = KINDS[kind];
  const path = `acl/${one}/${entry[key]}`;
  const back = () => {
    view.local.changed = false;
    view.go(view.link([view.dc, 'acls', kind]));
  };
  const isOwn = kind === 'tokens' && entry.SecretID === token.get();
  return [
    kind === 'tokens' && action('Clone', say.clone, async () => {
      const made = await view.read(`${path}/clone`, {}, { method: 'PUT', body: { Description: say.cloneOf(displayName(entry)) } });
      view.go(view.link([view.dc, 'acls', kind, made[key]]));
    }, view),
    ![MANAGEMENT, ANONYMOUS].includes(entry[key]) && action('Delete', isOwn ? say.deleteOwnToken : say.deleteEntry(displayName(entry)), async () => {
      await view.read(path, {}, { method: 'DELETE' });
      back();
    }, view),
  ];
}

/** The secret of a token. It is only in the document while the user wants to see it. @param {View} view @param {any} entry */
function secret(view, entry) {
  const { local } = view;
  const isOwn = entry.SecretID === token.get();
  if (entry.AccessorID === ANONYMOUS) return h('p', { class: 'dim', key: 'secret' }, say.anonymous);
  const show = () => {
    local.shown = !local.shown;
    view.draw();
  };
  const use = async () => {
    if ((await dialog('Use', h('p', null, say.useToken), ['Use', 'Cancel'])) !== 'Use') return;
    view.identify(() => token.set(entry.SecretID, false));
  };
  return h(
    'div',
    { class: 'bar-of-buttons', key: 'secret' },
    h('span', null, 'Secret'),
    local.shown && copied(entry.SecretID, 'the secret'),
    h('button', { type: 'button', onclick: show }, local.shown ? 'Hide' : 'Show'),
    isOwn ? h('span', { class: 'dim' }, say.inUse) : h('button', { type: 'button', onclick: use }, 'Use'),
  );
}
