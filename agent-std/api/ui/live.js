// Keeps a page up to date with one blocking query: the agent answers it when the data changes.

import { Failure, call } from './api.js';

/** Milliseconds until a hidden page ends its request. Switching between tabs for a moment thus costs nothing. */
const HIDDEN = 5000;
/** Browsers open at most 6 connections to one address. If more pages than this are visible, they poll instead of blocking. */
const WAITING_PAGES = 3;
/** Milliseconds between the requests of a page that polls. A page that blocks never pauses for longer. */
const POLL = 5000;

/** @param {number} milliseconds @param {AbortSignal} signal */
function sleep(milliseconds, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(done, milliseconds);
    function done() {
      clearTimeout(timer);
      signal.removeEventListener('abort', done);
      resolve(undefined);
    }
    signal.addEventListener('abort', done);
  });
}

/** The other visible pages of this agent, and when each last announced itself. */
const others = new Map();
const own = Math.random();
const channel = 'BroadcastChannel' in window ? new BroadcastChannel('lictor') : null;
if (channel) {
  const tell = () => channel.postMessage({ page: own, visible: !document.hidden });
  channel.onmessage = ({ data }) => {
    if (data.visible) others.set(data.page, Date.now());
    else others.delete(data.page);
    // A new page must know the number of pages before its first blocking query.
    if (data.isNew) tell();
  };
  document.addEventListener('visibilitychange', tell);
  window.addEventListener('pagehide', () => channel.postMessage({ page: own, visible: false }));
  setInterval(tell, 3000);
  channel.postMessage({ page: own, visible: !document.hidden, isNew: true });
}
/** Whether too many pages are visible for blocking queries. */
export function isCrowded() {
  for (const [page, seen] of others) if (Date.now() - seen > 10_000) others.delete(page);
  return others.size + 1 > WAITING_PAGES;
}

/**
 * Reads `path` again whenever its answer changes, until the returned function is called.
 * @param {string} path
 * @param {Record<string, string | number | undefined>} query
 * @param {(answer: import('./api.js').Answer) => void} onAnswer
 * @param {(failure: Failure) => void} onFailure called before each new attempt
 * @param {{first?: boolean, always?: boolean}} [fresh] whether the first answer, or each one, must come from the leader. Other servers
 *   may not have what this page has just written
 */
export function follow(path, query, onAnswer, onFailure, fresh = {}) {
  let stopped = false;
  let request = new AbortController();
  /** @type {number | undefined} */
  let timer;
  const onVisibility = () => {
    clearTimeout(timer);
    if (document.hidden) timer = setTimeout(() => request.abort(), HIDDEN);
  };
  document.addEventListener('visibilitychange', onVisibility);
  onVisibility();

  (async () => {
    let [index, cost, failures] = [0, 0, 0];
    // Whether the next request does not block, so that its duration is the cost of a read.
    let measures = true;
    while (!stopped) {
      if (document.hidden && request.signal.aborted) {
        await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
        // The content is old now. A blocking query would only confirm it after the next change.
        measures = true;
        continue;
      }
      if (request.signal.aborted) request = new AbortController();
      const { signal } = request;
      /** @type {boolean} */
      const waits = index > 0 && !measures && !isCrowded();
      const began = performance.now();
      let pause;
      try {
        const blocking = waits ? { index, wait: '50s' } : {};
        const stale = fresh.always || fresh.first ? {} : { stale: '1' };
        const answer = await call(path, { ...query, ...stale, ...blocking }, { signal, missing: true });
        fresh.first = false;
        if (stopped) return;
        if (!waits) cost = performance.now() - began;
        // The index goes backwards if the servers have other data, for example after a restore.
        index = answer.index < index ? 0 : answer.index;
        failures = 0;
        onAnswer(answer);
        // If the data changes all the time, requests and drawing should only take a tenth of the time. But the page shows no
        // failure that begins during the pause, so the pause has a limit.
        pause = isCrowded() ? POLL : Math.min(Math.max(1000, 10 * cost), POLL);
        // Measure again after a slow read: the machine may only have been busy for a moment.
        measures = waits && pause > 1000;
      } catch (error) {
        if (stopped) return;
        if (signal.aborted) continue;
        if (!(error instanceof Failure)) throw error;
        index = 0;
        // Without a leader, old content is better than none.
        fresh.first = false;
        onFailure(error);
        pause = error.status === 429 ? 30_000 : Math.min(1000 * 2 ** failures++, 30_000);
      }
      await sleep(pause, signal);
    }
  })();

  return () => {
    stopped = true;
    clearTimeout(timer);
    document.removeEventListener('visibilitychange', onVisibility);
    request.abort();
  };
}
