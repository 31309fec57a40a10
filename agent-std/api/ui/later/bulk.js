// Deletes, copies, moves, exports and imports several keys at once.

import { Failure } from '../api.js';
import { h } from '../dom.js';
import { announce, attempt, dialog } from '../parts.js';
import { counted, say } from '../text.js';
import { escaped, isPlain } from './folder.js';

/** Maximum number of operations and bytes in one transaction. */
const OPERATIONS = 64;
const BYTES = 500 << 10;
/** Number of bytes of an operation besides its key and value. */
const FRAME = 100;

/**
 * @typedef {import('../main.js').View} View
 * @typedef {{Key: string, Value: string | null, Flags: number, Session?: string, ModifyIndex: number}} Entry
 * @typedef {{Key: string, Keys: number}} Row
 */

/** Sends one transaction. Its errors name the keys. @param {View} view @param {any[]} body */
async function send(view, body) {
  try {
    return (await view.read('txn', {}, { method: 'PUT', body })).Results;
  } catch (error) {
    if (!(error instanceof Failure) || error.status !== 409) throw error;
    const says = (/** @type {any} */ { OpIndex: at, What: what }) => (body[at]?.KV.Verb === 'cas' && body[at].KV.Index === 0 ? say.isThere(body[at].KV.Key) : what);
    throw new Error(JSON.parse(error.message).Errors.map(says).join('; '));
  }
}

/** Reads the selected keys, and all keys in the selected folders. @param {View} view @param {Row[]} rows @returns {Promise<Entry[]>} */
async function entries(view, rows) {
  /** @type {Entry[]} */
  const found = [];
  for (let at = 0; at < rows.length; at += OPERATIONS) {
    const operations = rows.slice(at, at + OPERATIONS).map(({ Key }) => ({ KV: { Verb: Key.endsWith('/') ? 'get-tree' : 'get', Key } }));
    found.push(...((await send(view, operations)) ?? []).map((/** @type {any} */ { KV }) => KV));
  }
  const large = found.find(({ Flags }) => !Number.isSafeInteger(Flags));
  if (large) throw new Error(say.largeFlags(large.Key));
  return found;
}

/**
 * Distributes operations to as few transactions as possible.
 * @param {any[][]} groups the operations of a group must be in the same transaction
 */
function batches(groups) {
  /** @type {any[][]} */
  const all = [];
  let bytes = Infinity;
  for (const group of groups) {
    const size = group.reduce((sum, { KV }) => sum + FRAME + 3 * KV.Key.length + (KV.Value?.length ?? 0), 0);
    if (bytes + size > BYTES || all[all.length - 1].length + group.length > OPERATIONS) {
      all.push([]);
      bytes = 0;
    }
    all[all.length - 1].push(...group);
    bytes += size;
  }
  return all;
}

/**
 * Changes keys. If one transaction is not enough, the user has to agree first.
 * @param {View} view @param {any[][]} groups the operations of a group must be in the same transaction
 * @returns {Promise<boolean>} false if the user has cancelled
 */
export async function transact(view, groups) {
  const all = batches(groups);
  if (all.length > 1) {
    if ((await dialog('Many keys', h('p', null, say.manyRequests(all.length)), ['Continue', 'Cancel'])) !== 'Continue') return false;
  }
  for (const [at, operations] of all.entries()) {
    await write(view, operations).catch((error) => {
      throw at > 0 && !(error instanceof Failure) ? new Error(say.partlyDone(error.message, at, all.length)) : error;
    });
  }
  return true;
}

/** @param {View} view @param {any[]} operations */
async function write(view, operations) {
  const [{ KV }] = operations;
  // The largest values are too long for a transaction, because base64 needs a third more space.
  if (operations.length > 1 || (KV.Value?.length ?? 0) < BYTES) return send(view, operations);
  const value = Uint8Array.from(atob(KV.Value), (character) => character.charCodeAt(0));
  const done = await view.read(`kv/${escaped(KV.Key)}`, { cas: KV.Verb === 'cas' ? KV.Index : undefined, flags: KV.Flags || undefined }, { method: 'PUT', body: value });
  if (!done) throw new Error(say.isChanged(KV.Key));
}

/** An operation that creates a key, and fails if the key exists. @param {Entry} entry */
export const create = ({ Key, Value, Flags }) => ({ KV: { Verb: 'cas', Key, Value: Value ?? '', Flags, Index: 0 } });

/** @param {View} view @param {string} _folder @param {Row[]} rows */
export async function remove(view, _folder, rows) {
  let done = false;
  await attempt('Delete', async () => {
    const found = await entries(view, rows);
    const many = found.length > OPERATIONS;
    const word = rows.length === 1 ? rows[0].Key : `${found.length}`;
    const typed = many && h('label', null, say.typeToConfirm(word), ' ', h('input', { required: true, pattern: word.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&'), autocomplete: 'off' }));
    const question = rows.length === 1 && !rows[0].Key.endsWith('/') ? say.deleteOne(word) : say.deleteMany(found.length, rows.length === 1 ? word : '');
    if ((await dialog('Delete', [h('p', null, question, many && [' ', say.noUndo]), typed], ['Delete', 'Cancel'])) !== 'Delete') return;
    // `delete-tree` also deletes keys that were written in the meantime.
    const operations = rows.map(({ Key }) => [{ KV: { Verb: Key.endsWith('/') ? 'delete-tree' : 'delete', Key } }]);
    done = await transact(view, operations);
    if (done && !many) view.offer(say.keysDeleted(found.length), () => transact(view, found.map((entry) => [create(entry)])));
  }, view);
  return done;
}

/** @param {View} view @param {string} folder @param {Row[]} rows */
export const copy = (view, folder, rows) => copyOrMove(view, folder, rows, false);
/** @param {View} view @param {string} folder @param {Row[]} rows */
export const move = (view, folder, rows) => copyOrMove(view, folder, rows, true);

/** Writes keys under other names. @param {View} view @param {string} folder @param {Row[]} rows @param {boolean} moves whether the old keys are deleted */
async function copyOrMove(view, folder, rows, moves) {
  const label = moves ? 'Move' : 'Copy';
  const single = rows.length === 1;
  const own = single ? rows[0].Key : folder;
  let [target, replaces, done] = [own, false, false];
  const content = [
    h('p', null, h('label', null, single ? 'New name ' : 'Folder ', h('input', { class: 'wide', value: own, required: single, autocomplete: 'off', spellcheck: 'false', oninput: (/** @type {any} */ event) => (target = event.target.value) }))),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', onchange: (/** @type {any} */ event) => (replaces = event.target.checked) }), ' ', say.replace),
  ];
  if ((await dialog(`${label} ${single ? own : counted(rows.length, 'entry')}`, content, [label, 'Cancel'])) !== label) return false;
  await attempt(label, async () => {
    if (own.endsWith('/') || !single) target = target.replace(/\/*$/, target ? '/' : '');
    const found = await entries(view, rows);
    const renamed = found.map((entry) => ({ ...entry, Key: target + entry.Key.slice(own.length) }));
    const wrong = renamed.find(({ Key }) => !Key || !isPlain(Key));
    if (wrong) throw new Error(say.isBad(wrong.Key));
    const old = new Set(found.map(({ Key }) => Key));
    const both = renamed.find(({ Key }) => old.has(Key));
    if (both) throw new Error(say.isOwn(both.Key));
    const locked = found.filter(({ Session }) => Session).length;
    if (moves && locked) throw new Error(say.areLocked(locked));
    done = await transact(view, renamed.map((entry, at) => [
      replaces ? { KV: { Verb: 'set', Key: entry.Key, Value: entry.Value ?? '', Flags: entry.Flags } } : create(entry),
      ...(moves ? [{ KV: { Verb: 'delete-cas', Key: found[at].Key, Index: entry.ModifyIndex } }] : []),
    ]));
  }, view);
  return done;
}

/** Saves keys as a file for `lictor kv import`. @param {View} view @param {string} folder @param {Row[]} rows */
export async function save(view, folder, rows) {
  const found = await entries(view, rows);
  const text = JSON.stringify(found.map(({ Key, Flags, Value }) => ({ key: Key, flags: Flags, value: Value ?? '' })), null, '\t');
  const address = URL.createObjectURL(new Blob([text], { type: 'application/json' }));
  const link = document.createElement('a');
  link.href = address;
  link.download = `${folder.split('/').filter(Boolean).pop() ?? view.dc}.json`;
  link.click();
  // The browser needs the address until it has saved the file.
  setTimeout(() => URL.revokeObjectURL(address), 60_000);
  announce(say.keysExported(found.length));
  return false;
}

/** Writes the keys of a file from `lictor kv export` or {@link save}. @param {View} view */
export async function load(view) {
  let [replaces, done] = [false, false];
  /** @type {File | undefined} */
  let file;
  const content = [
    h('p', null, h('label', null, say.exportFile, ' ', h('input', { type: 'file', required: true, accept: '.json,application/json', onchange: (/** @type {any} */ event) => (file = event.target.files[0]) }))),
    h('p', null, say.importNames),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', onchange: (/** @type {any} */ event) => (replaces = event.target.checked) }), ' ', say.replace),
  ];
  if ((await dialog('Import', content, ['Import', 'Cancel'])) !== 'Import' || !file) return false;
  const { name } = file;
  const text = await file.text();
  await attempt('Import', async () => {
    const groups = exported(text, name).map(({ key: Key, flags: Flags = 0, value: Value = '' }) => [replaces ? { KV: { Verb: 'set', Key, Value, Flags } } : create({ Key, Value, Flags, ModifyIndex: 0 })]);
    done = await transact(view, groups);
    if (done) announce(say.keysWritten(groups.length));
  }, view);
  return done;
}

/** Parses an exported file. @param {string} text @param {string} name of the file @returns {any[]} */
function exported(text, name) {
  let found;
  try {
    found = JSON.parse(text.replace(/^\ufeff/, ''));
  } catch (error) {
    throw new Error(say.noJson(name, /** @type {Error} */ (error).message));
  }
  const isEntry = (/** @type {any} */ one) => typeof one?.key === 'string' && one.key && isBase64(one.value ?? '') && Number.isSafeInteger(one.flags ?? 0);
  if (!Array.isArray(found) || !found.every(isEntry)) throw new Error(say.noExport(name));
  return found;
}

/** @param {any} text */
function isBase64(text) {
  try {
    atob(text);
    return typeof text === 'string';
  } catch {
    return false;
  }
}
