// Requests to the agent that serves the page.

import { say } from './text.js';

const about = /** @type {HTMLElement} */ (document.querySelector('meta[name=lictor]')).dataset;

/** What the page knows about its agent. `path` begins and ends with a slash. */
export const agent = {
  path: about.path ?? '/ui/',
  dc: about.dc ?? '',
  node: about.node ?? '',
  domain: about.domain || 'consul',
  /** Address and port of DNS, as this machine reaches it. Empty if it is off. */
  dns: about.dns ?? '',
  version: about.version ?? '',
  /** Whether write buttons are hidden: the settings say so, or the agent has refused a change from this address. */
  readOnly: 'readOnly' in about,
  hasAcls: 'acls' in about,
  /** Why the token may not silence alerts. Empty if it may, or if that is not known. */
  cannotSilence: '',
};

/** A response with an error status. The status is 0 if there was no response. */
export class Failure extends Error {
  /** @param {number} status @param {string} text @param {string} [right] the right that the token lacks, if the agent says it */
  constructor(status, text, right = '') {
    super(text);
    this.status = status;
    this.right = right;
  }
}

const TOKEN = 'lictor:token';

/**
 * Uses the browser's storage. Returns null if the browser has disabled it.
 * @template T
 * @param {() => T} use
 * @returns {T | null}
 */
function stored(use) {
  try {
    return use();
  } catch {
    return null;
  }
}

/** The ACL token. It is stored for this tab or, if the user wants that, in this browser. */
export const token = {
  get: () => stored(() => sessionStorage.getItem(TOKEN) ?? localStorage.getItem(TOKEN)) ?? '',
  remembered: () => stored(() => localStorage.getItem(TOKEN) !== null) ?? false,
  /** @param {string} text @param {boolean} remember */
  set(text, remember) {
    token.forget();
    // Messengers add curly quotes and invisible characters. If there is nothing else, it is a wrong token, and not none.
    const secret = text.replace(/^[^!-~]+|[^!-~]+$/g, '') || text;
    if (secret) stored(() => (remember ? localStorage : sessionStorage).setItem(TOKEN, secret));
  },
  forget() {
    stored(() => sessionStorage.removeItem(TOKEN));
    stored(() => localStorage.removeItem(TOKEN));
  },
};

/** Whether nobody has logged in, although ACLs are on. */
export const isAnonymous = () => agent.hasAcls && !token.get();

/** Calls `changed` when another tab has changed the token of this one. @param {() => void} changed */
export function onTokenChange(changed) {
  addEventListener('storage', ({ key, storageArea }) => {
    // The key is null if everything was deleted. A token of this tab alone is used before a remembered one.
    const isToken = key === TOKEN || key === null;
    if (isToken && stored(() => storageArea === localStorage && sessionStorage.getItem(TOKEN) === null)) changed();
  });
}

/** The user's settings in this browser. */
export const chosen = {
  /** @param {string} name */
  get: (name) => stored(() => localStorage.getItem(`lictor:${name}`)) ?? '',
  /** @param {string} name @param {string} value */
  set: (name, value) =>
    stored(() => (value ? localStorage.setItem(`lictor:${name}`, value) : localStorage.removeItem(`lictor:${name}`))),
};

/** Applies the chosen theme. Without a choice, the system's theme applies. */
export function applyTheme() {
  const theme = chosen.get('theme');
  if (theme) document.documentElement.dataset.theme = theme;
  else delete document.documentElement.dataset.theme;
}

/** Milliseconds of silence after which an agent is not responding. A live page gets an answer at least once a minute. */
export const SILENCE = 70_000;

/**
 * Sends a request, and receives its whole response. A read fails if nothing arrives for `SILENCE`, because a machine that hangs
 * or loses its power does not close its connections. A write has no limit, because the agent may still carry it out.
 * @param {string} url @param {RequestInit} options
 */
async function exchange(url, options) {
  const request = new AbortController();
  const abort = () => request.abort();
  let timer = 0;
  const restartTimer = () => {
    clearTimeout(timer);
    if (options.method === 'GET') timer = setTimeout(abort, SILENCE);
  };
  options.signal?.addEventListener('abort', abort);
  try {
    restartTimer();
    const response = await fetch(url, { ...options, signal: request.signal });
    const text = await textOf(response, restartTimer).catch((error) => {
      // The agent may close a refused connection before the whole text has arrived. The status is enough then.
      if (response.ok) throw error;
      return '';
    });
    return { response, text };
  } finally {
    clearTimeout(timer);
    options.signal?.removeEventListener('abort', abort);
  }
}

/** @param {Response} response @param {() => void} onProgress called before each wait for a part of the body */
async function textOf(response, onProgress) {
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let text = '';
  while (reader) {
    onProgress();
    const { value, done } = await reader.read();
    text += decoder.decode(value, { stream: !done });
    if (done) break;
  }
  return text;
}

/**
 * @typedef {{value: any, index: number, leader: boolean, contact: number, date: number}} Answer
 *   `value`: null after a 404; `leader`: whether there is a leader; `contact`: milliseconds since the server last heard from the
 *   leader; `date`: the agent's clock in Unix milliseconds
 */

/**
 * Sends a request.
 * @param {string} path below `/v1/`, percent-encoded
 * @param {Record<string, string | number | string[] | undefined>} [query] empty values are not sent
 * @param {{method?: string, body?: any, signal?: AbortSignal, missing?: boolean}} [options] text and bytes are sent as
 *   they are, all else as JSON; `missing`: a 404 is not a failure
 * @returns {Promise<Answer>}
 */
export async function call(path, query = {}, { method = 'GET', body, signal, missing } = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => [value].flat().map((one) => [name, String(one ?? '')]));
  const search = new URLSearchParams(pairs.filter(([, value]) => value)).toString();
  /** @type {Record<string, string>} */
  const headers = {};
  // A header cannot carry this, and the browser's refusal would look like a lost connection.
  if (/[^ -~]/.test(token.get())) throw new Failure(403, 'ACL not found');
  if (token.get()) headers['X-Consul-Token'] = token.get();
  const isText = body === undefined || typeof body === 'string' || body instanceof Uint8Array;
  if (!isText) headers['Content-Type'] = 'application/json';
  let response, text;
  try {
    ({ response, text } = await exchange(`/v1/${path}${search && `?${search}`}`, {
      method,
      headers,
      signal,
      cache: 'no-store',
      // A redirect would lead to another key than the intended one.
      redirect: 'error',
      body: isText ? body : JSON.stringify(body),
    }));
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Failure(0, '');
  }
  const absent = missing && response.status === 404;
  const header = (/** @type {string} */ name) => response.headers.get(name) ?? '';
  // This comes from a proxy that does not reach the agent.
  if (response.status >= 502 && (!text || header('Content-Type').startsWith('text/html'))) throw new Failure(0, '');
  if (!response.ok && !absent) {
    const said = /Missing (.*)/.exec(text)?.[1];
    throw new Failure(response.status, text.trim(), said ?? decodeURIComponent(header('X-Lictor-Missing-Right')));
  }
  let value = absent ? null : text;
  if (value && header('Content-Type').startsWith('application/json')) {
    try {
      value = JSON.parse(text);
    } catch {
      throw new Failure(response.status, say.incomplete);
    }
  }
  return {
    value,
    index: Number(header('X-Consul-Index')),
    leader: header('X-Consul-KnownLeader') !== 'false',
    contact: Number(header('X-Consul-LastContact')),
    date: Date.parse(header('Date')) || Date.now(),
  };
}
