// Client for the local peer: control API requests, event streams and connection state.

import { now } from './texts.js';

const API = '../v1/';
const TOKEN = 'token';
const BEAT_S = 2;
const SILENT_MS = 4500;
const RETRY_MS = 700;
const TURN_MS = 10;
const END = '\n\n';
const DATA = /^data: (.*)/m;
const REST = 20;
const REST_MAX_MS = 4000;

/** An error response from the peer, with a hint for the user. */
export class Refused extends Error {
  constructor(status, { message, hint }) {
    super(message);
    this.status = status;
    this.hint = hint;
  }
}

/** Exchanges the code in the URL for a token; false if there is neither. Throws Refused for a used code. */
export async function enter() {
  const code = new URLSearchParams(location.hash.slice(1)).get('code');
  if (code) {
    history.replaceState(null, '', '#/jobs');
    sessionStorage.removeItem(TOKEN);
    const token = await request('token', { code });
    sessionStorage.setItem(TOKEN, token);
    if (location.pathname === '/page/') localStorage.setItem(TOKEN, token); // a proxy's origin has other pages too
  } else if (localStorage.getItem(TOKEN) && (isOwners() || !sessionStorage.getItem(TOKEN))) {
    sessionStorage.setItem(TOKEN, localStorage.getItem(TOKEN));
  }
  return sessionStorage.getItem(TOKEN) !== null;
}

/** True if the page was opened from a shared link with exactly this access level: `look` or `steer`. */
export const may = (what) => (sessionStorage.getItem(TOKEN) ?? '').startsWith(`${what}-`);

/** True if the device's owner opened the page, rather than someone with a shared link. */
export const isOwners = () => !/^(look|steer|all)-/.test(sessionStorage.getItem(TOKEN) ?? '');

/** Calls the control API, with POST if there is a body. Throws Refused, or TypeError if the peer is unreachable. */
export const ask = (name, body) => request(API + name, body);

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
  if (!response.ok) throw new Refused(response.status, answer.error);
  return answer;
}

/** Sends a file. Throws as `ask`. Unlike `fetch`, XMLHttpRequest reports the progress of an upload. */
export const put = (name, file, onProgress) =>
  new Promise((resolve, reject) => {
    const sending = new XMLHttpRequest();
    sending.open('PUT', API + name);
    sending.responseType = 'json';
    sending.setRequestHeader('authorization', `Bearer ${sessionStorage.getItem(TOKEN)}`);
    sending.upload.onprogress = (event) => onProgress(event.loaded);
    sending.onerror = () => reject(new TypeError('the upload was interrupted'));
    sending.onload = () =>
      sending.status === 200
        ? resolve()
        : reject(new Refused(sending.status, sending.response?.error ?? { message: sending.statusText }));
    sending.send(file);
  });

/** For each followed stream that is broken, the time at which it broke. */
const broken = new Map();

/** The time since which a followed stream is broken; 0 if all are live. */
export const lostSince = () => (broken.size ? Math.min(...broken.values()) : 0);

/** Records whether a polled request was answered, for links that may not follow the events of the mesh. */
export const noteAnswer = (isAnswered) =>
  isAnswered ? broken.delete(ask) && ticketed.clear() : broken.set(ask, broken.get(ask) ?? now());

/**
 * Follows an event stream until it ends or is stopped. A lost or silent connection is reopened and resumes after the
 * last event. `search` limits the stream to matching output. `onConnection` is called when the connection breaks, fails
 * again or recovers.
 */
export function follow(name, { onEvent, onEnd = () => {}, onConnection, search = '' }) {
  let closing = new AbortController();
  let isStopped = false;
  let after = 0;
  const stream = Symbol(name);

  async function read() {
    const url = `${API}${name}?${new URLSearchParams({ beat: BEAT_S, after, ...(search && { search }) })}`;
    const headers = { authorization: `Bearer ${sessionStorage.getItem(TOKEN)}` };
    closing = new AbortController();
    let silence = setTimeout(() => closing.abort(), SILENT_MS);
    try {
      const response = await fetch(url, { headers, signal: closing.signal });
      if (!response.ok) throw new Refused(response.status, (await response.json()).error);
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      let text = '';
      for (;;) {
        const { done, value } = await reader.read();
        if (done) return;
        clearTimeout(silence);
        if (broken.delete(stream)) {
          ticketed.clear(); // a restarted peer has another key for tickets
          onConnection();
        }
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
        silence = setTimeout(() => closing.abort(), SILENT_MS);
      }
    } finally {
      clearTimeout(silence);
    }
  }

  (async () => {
    while (!isStopped) {
      try {
        await read();
        if (isStopped || onEnd() !== 'again') break;
      } catch (reason) {
        if (isStopped || (reason instanceof Refused && onEnd(reason) !== 'again')) break;
      }
      if (!broken.has(stream)) broken.set(stream, now());
      onConnection();
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
    if (broken.delete(stream)) onConnection();
  })();

  return () => {
    isStopped = true;
    closing.abort();
  };
}

/**
 * Runs an action now and then periodically until stopped, backing off if it is slow. Connection errors are shown
 * elsewhere.
 */
export function every(ms, deed) {
  let timer = 0;
  let isStopped = false;
  const turn = async () => {
    const began = performance.now();
    try {
      await deed();
    } catch (reason) {
      if (!(reason instanceof TypeError || reason instanceof Refused)) throw reason;
    } finally {
      if (!isStopped) timer = setTimeout(turn, Math.max(ms, Math.min(REST_MAX_MS, REST * (performance.now() - began))));
    }
  };
  turn();
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}

// --- files ------------------------------------------------------------------------------------------------------

const ticketed = new Map();
let wanted = new Set();
let waiting = new Set();

/**
 * Returns the URL of a result file, or '' until the peer has issued a ticket for it, at which point `redraw` is called.
 * `more` is `{ save: true }` for a download or `{ preview: true }` for a thumbnail.
 */
export function fileAddress({ hash, size, media_type: type }, name, redraw, more = {}) {
  const query = new URLSearchParams({ size, type, name, ...more });
  const address = `/v1/files/${hash}?${query}`;
  if (!ticketed.has(address)) {
    if (!wanted.size) setTimeout(fetchTickets, 0);
    wanted.add(address);
    waiting.add(redraw);
  }
  return ticketed.get(address) ?? '';
}

async function fetchTickets() {
  const addresses = [...wanted].slice(0, 1000);
  const redraws = waiting;
  [wanted, waiting] = [new Set(), new Set()];
  try {
    const answers = await ask('tickets', { addresses });
    addresses.forEach((address, place) => ticketed.set(address, `..${answers[place]}`));
    for (const redraw of redraws) redraw();
  } catch (reason) {
    if (!(reason instanceof TypeError)) throw reason; // the next redraw retries after a connection error
  }
}
