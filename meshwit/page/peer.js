// The peer of this device: requests to its control API, its events, and the state of the connection.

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

/** An error that the peer answered, with a hint for the person. */
export class Refused extends Error {
  constructor(status, { message, hint }) {
    super(message);
    this.status = status;
    this.hint = hint;
  }
}

/** Exchanges the code in the address for a token; false if there is neither. Raises Refused for a code that is used. */
export async function enter() {
  const code = new URLSearchParams(location.hash.slice(1)).get('code');
  if (code) {
    history.replaceState(null, '', '#/jobs');
    sessionStorage.removeItem(TOKEN);
    sessionStorage.setItem(TOKEN, await request('token', { code }));
  }
  return sessionStorage.getItem(TOKEN) !== null;
}

/** True if this page came by a link for others that allows this and no more: `look` or `steer`. */
export const may = (what) => (sessionStorage.getItem(TOKEN) ?? '').startsWith(`${what}-`);

/** True if the owner of the device opened this page, not somebody by a link for others. */
export const isOwners = () => !/^(look|steer|all)-/.test(sessionStorage.getItem(TOKEN) ?? '');

/** Asks the peer for something of its control API: a POST request if there is a body. Raises Refused, and TypeError if the peer does not answer. */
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

/** For each followed stream that is broken, the time at which it broke. */
const broken = new Map();

/** The time since which a followed stream is broken; 0 if all are live. */
export const lostSince = () => (broken.size ? Math.min(...broken.values()) : 0);

/**
 * Follows a stream of events until `stop` is called or the stream has ended for good. A connection that is lost or
 * silent is opened again, and goes on after the last event. With `search` only output comes that contains these words.
 * `onConnection` is called when the connection breaks, fails again or is back.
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
        if (broken.delete(stream)) onConnection();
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
            await new Promise((resolve) => setTimeout(resolve)); // the page must stay usable while many events come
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
 * Does something at once and then again and again, until `stop` is called; what takes the peer long is done less often.
 * Errors of the connection are shown elsewhere.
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
 * The address by which the browser can show a file of a result; empty until the peer has given a ticket for it, after
 * which `redraw` is called. `more` is `{ save: true }` for a download, `{ preview: true }` for a small picture.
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
    if (!(reason instanceof TypeError)) throw reason; // without a connection the next drawing asks again
  }
}
