// Client for the local peer: control API requests, event streams and connection state.

import { now } from './texts.js';

const API = '../v1/';
const TOKEN = 'token';
const BEAT_S = 2;
const SILENT_MS = 4500;
const RETRY_MS = 700;
/** A restarted peer cannot fetch files from the others until it has linked to them again. */
const RELINK_MS = 10000;
const TURN_MS = 10;
const END = '\n\n';
const DATA = /^data: (.*)/m;
const BACKOFF_FACTOR = 20;
const BACKOFF_MAX_MS = 4000;

/** An error response from the peer, with a hint for the user. */
export class ApiError extends Error {
  constructor(status, { message, hint }) {
    super(message);
    this.status = status;
    this.hint = hint;
  }
}

let givenCode = '';

/** Exchanges the code in the URL for a token; false if there is neither. Throws ApiError for a used code. */
export async function authenticate() {
  const code = new URLSearchParams(location.hash.slice(1)).get('code');
  if (code) {
    givenCode = code;
    history.replaceState(null, '', '#/jobs');
    sessionStorage.removeItem(TOKEN);
    const token = await request('token', { code });
    sessionStorage.setItem(TOKEN, token);
    if (location.pathname === '/page/') localStorage.setItem(TOKEN, token); // a proxy's origin has other pages too
  } else if (localStorage.getItem(TOKEN) && (isOwner() || !sessionStorage.getItem(TOKEN))) {
    sessionStorage.setItem(TOKEN, localStorage.getItem(TOKEN));
  }
  return sessionStorage.getItem(TOKEN) !== null;
}

/** True if the page was opened from a shared link with exactly this access level: `look` or `steer`. */
export const hasAccessLevel = (level) => (sessionStorage.getItem(TOKEN) ?? '').startsWith(`${level}-`);

/** True if the device's owner opened the page, rather than someone with a shared link. */
export const isOwner = () => !/^(look|steer|all)-/.test(sessionStorage.getItem(TOKEN) ?? givenCode);

/** Calls the control API, with POST if there is a body. Throws ApiError, or TypeError if the peer is unreachable. */
export const callApi = (name, body) => request(API + name, body);

async function request(address, body) {
  const headers = { authorization: `Bearer ${sessionStorage.getItem(TOKEN)}` };
  const options =
    body === undefined
      ? { headers }
      : {
          method: 'POST',
          headers: { ...headers, 'content-type': 'application/json' },
          body: JSON.stringify(body),
        };
  const response = await fetch(address, options);
  const answer = await response.json();
  if (!response.ok) throw new ApiError(response.status, answer.error);
  return answer;
}

/** Sends a file. Throws as `callApi`. Unlike `fetch`, XMLHttpRequest reports the progress of an upload. */
export const put = (name, file, onProgress) =>
  new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest();
    xhr.open('PUT', API + name);
    xhr.responseType = 'json';
    xhr.setRequestHeader('authorization', `Bearer ${sessionStorage.getItem(TOKEN)}`);
    xhr.upload.onprogress = (event) => onProgress(event.loaded);
    xhr.onerror = () => reject(new TypeError('the upload was interrupted'));
    xhr.onload = () =>
      xhr.status === 200
        ? resolve()
        : reject(new ApiError(xhr.status, xhr.response?.error ?? { message: xhr.statusText }));
    xhr.send(file);
  });

/** For each followed stream that is broken, the time at which it broke. */
const broken = new Map();

/** The time since which a followed stream is broken; 0 if all are live. */
export const lostSince = () => (broken.size ? Math.min(...broken.values()) : 0);

/** Records whether a polled request was answered, for links that may not follow the events of the mesh. */
export const noteAnswer = (isAnswered) =>
  isAnswered ? broken.delete(callApi) && forgetTickets() : broken.set(callApi, broken.get(callApi) ?? now());

/**
 * Follows an event stream, and reopens it after the last event whenever it ends: a peer that stops ends its streams just
 * as a job does. The last request is one that began after `isOver` had become true. `search` limits the stream to
 * matching output. `onConnection` is called when the connection breaks, fails again or recovers, and `onRefusal` with
 * an error response.
 */
export function follow(name, { onEvent, onConnection, onRefusal = () => {}, isOver = () => false, search = '' }) {
  let controller = new AbortController();
  let isStopped = false;
  let after = 0;
  const stream = Symbol(name);

  function noteConnected() {
    if (!broken.delete(stream)) return;
    forgetTickets();
    onConnection();
  }

  async function read() {
    const url = `${API}${name}?${new URLSearchParams({ beat: BEAT_S, after, ...(search && { search }) })}`;
    const headers = { authorization: `Bearer ${sessionStorage.getItem(TOKEN)}` };
    controller = new AbortController();
    let silence = setTimeout(() => controller.abort(), SILENT_MS);
    try {
      const response = await fetch(url, { headers, signal: controller.signal });
      if (!response.ok) throw new ApiError(response.status, (await response.json()).error);
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      let text = '';
      for (;;) {
        const { done, value } = await reader.read();
        if (done) return;
        clearTimeout(silence);
        noteConnected();
        text += value;
        let first = 0;
        let began = performance.now();
        for (let end = text.indexOf(END); end >= 0; end = text.indexOf(END, first)) {
          const data = text.slice(first, end).match(DATA);
          first = end + END.length;
          if (!data) continue;
          const event = JSON.parse(data[1]);
          after = Math.max(after, event.number);
          onEvent(event);
          if (performance.now() - began > TURN_MS) {
            await new Promise((resolve) => setTimeout(resolve)); // stay responsive during bursts of events
            began = performance.now();
          }
        }
        text = text.slice(first);
        silence = setTimeout(() => controller.abort(), SILENT_MS);
      }
    } finally {
      clearTimeout(silence);
    }
  }

  (async () => {
    while (!isStopped) {
      const isLast = isOver();
      try {
        await read();
        if (isLast) break;
      } catch (reason) {
        if (isStopped) break;
        if (reason instanceof ApiError) {
          noteConnected();
          onRefusal(reason);
          if (isLast) break;
        } else {
          if (!broken.has(stream)) broken.set(stream, now());
          onConnection();
        }
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
    if (broken.delete(stream)) onConnection();
  })();

  return () => {
    isStopped = true;
    controller.abort();
  };
}

/**
 * Runs an action now and then periodically until stopped, backing off if it is slow. Connection errors are shown
 * elsewhere.
 */
export function poll(ms, action) {
  let timer = 0;
  let isStopped = false;
  const runOnce = async () => {
    const began = performance.now();
    try {
      await action();
    } catch (reason) {
      if (!(reason instanceof TypeError || reason instanceof ApiError)) throw reason;
    } finally {
      if (!isStopped)
        timer = setTimeout(
          runOnce,
          Math.max(ms, Math.min(BACKOFF_MAX_MS, BACKOFF_FACTOR * (performance.now() - began))),
        );
    }
  };
  runOnce();
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}

// --- files ------------------------------------------------------------------------------------------------------

/** Hashes of images that the browser cannot display, or could not load while the peer was away. */
export const unreadable = new Set();

const ticketUrls = new Map();
let wanted = new Set();
let waiting = new Set();

/** Call this if the peer may have restarted, since it then has another key for tickets. */
export function forgetTickets() {
  ticketUrls.clear();
  unreadable.clear();
  setTimeout(() => unreadable.clear(), RELINK_MS);
}

/**
 * Returns the URL of a result file, or '' until the peer has issued a ticket for it, at which point `redraw` is called.
 * `more` is `{ save: true }` for a download or `{ preview: true }` for a thumbnail.
 */
export function fileAddress({ hash, size, media_type: type }, name, redraw, more = {}) {
  const query = new URLSearchParams({ size, type, name, ...more });
  const address = `/v1/files/${hash}?${query}`;
  if (!ticketUrls.has(address)) {
    if (!wanted.size) setTimeout(fetchTickets, 0);
    wanted.add(address);
    waiting.add(redraw);
  }
  return ticketUrls.get(address) ?? '';
}

/**
 * Saves the attachment at a URL. This navigates, because Chromium cancels the request of a link with `download` if
 * it needs a new connection to a shared page, although the visitor has accepted the certificate.
 */
export const saveFile = (url) => location.assign(url);

async function fetchTickets() {
  const addresses = [...wanted].slice(0, 1000);
  const redraws = waiting;
  [wanted, waiting] = [new Set(), new Set()];
  try {
    const answers = await callApi('tickets', { addresses });
    addresses.forEach((address, place) => ticketUrls.set(address, `..${answers[place]}`));
    for (const redraw of redraws) redraw();
  } catch (reason) {
    if (!(reason instanceof TypeError)) throw reason; // the next redraw retries after a connection error
  }
}
