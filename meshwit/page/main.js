// Entry point: routing, connection status and the shared header.

import { devices } from './devices.js';
import { draw, h } from './elements.js';
import { job } from './job.js';
import { jobs } from './jobs.js';
import { ask, enter, every, follow, lostSince, may, noteAnswer } from './peer.js';
import { people } from './people.js';
import { queue } from './queue.js';
import { start } from './start.js';
import { clockWithSeconds, now } from './texts.js';

const PLACES = { jobs, queue, devices, people, start };
const NAMES = { jobs: 'Jobs', queue: 'Queue', devices: 'Devices', people: 'People', start: 'Start' };
const REDRAW_MS = 120;

/** State shared by all views: the mesh, and the reason for a disconnect. */
const shared = { mesh: null, isClosed: '' };
let current = null;
let timer = 0;
let drawnAt = 0;

/** Schedules a redraw, coalescing calls in quick succession. */
function redraw() {
  if (timer) return;
  timer = setTimeout(
    () => {
      timer = 0;
      drawnAt = performance.now();
      show();
    },
    Math.max(0, drawnAt + REDRAW_MS - performance.now()),
  );
}

function show() {
  const place = location.hash.split('/')[1] || 'jobs';
  const waiting = shared.mesh?.pending.length ?? 0;
  draw(
    document.getElementById('top'),
    h(
      'a.home',
      { href: '#/jobs', 'aria-label': 'meshwit' },
      h('img', { src: 'mark.svg', alt: '', width: 22, height: 22 }),
      shared.mesh?.name ?? 'meshwit',
    ),
    h(
      'nav',
      null,
      Object.entries(NAMES).map(([name, title]) =>
        h(
          'a',
          {
            href: `#/${name}`,
            'aria-current': name === place ? 'page' : null,
          },
          title,
          name === 'devices' && waiting ? h('span.waiting', { title: 'devices waiting to join' }, waiting) : null,
        ),
      ),
    ),
    connection(),
  );
  document.body.classList.toggle('lost', lostSince() > 0);
  draw(document.getElementById('content'), shared.isClosed ? closed() : current?.draw());
}

function connection() {
  if (shared.isClosed) return null;
  if (!lostSince()) return h('p.connection', null, h('span.dot'), 'live');
  const hint = now() - lostSince() > 10 ? ' Is the peer running?' : '';
  return h(
    'p.connection.broken',
    { role: 'alert' },
    `No answer since ${clockWithSeconds(lostSince())}; trying again.${hint}`,
  );
}

const closed = () =>
  h(
    'section.empty',
    null,
    h('h1', null, 'Dashboard disconnected'),
    h('p', null, shared.isClosed),
    h('p', null, 'Open it from a terminal on this device: ', h('code', null, 'meshwit dashboard')),
  );

function close(reason) {
  shared.isClosed = reason;
  leave();
  redraw();
}

// --- places -----------------------------------------------------------------------------------------------------

function go() {
  for (const dialog of document.querySelectorAll('dialog')) dialog.close(); // it belongs to the previous view
  current?.stop();
  const [, place, ...rest] = location.hash.split('/').map(decodeURIComponent);
  current = place === 'jobs' && rest.length ? job(redraw, shared, ...rest) : (PLACES[place] ?? jobs)(redraw, shared);
  redraw();
}

/** Opens a link in a new tab. Behind a proxy, only tabs opened by a script inherit the token. */
function openTab(event) {
  const link = event.target.closest?.('a[href^="#/"]');
  if (!link || !(event.button === 1 || event.ctrlKey || event.metaKey || event.shiftKey)) return;
  event.preventDefault();
  open(link.href);
}

let stops = [];

/** Subscribes to mesh updates. Hidden tabs unsubscribe, so they put no load on the peer. */
function begin() {
  if (stops.length || shared.isClosed) return;
  const fetchMesh = async () => {
    shared.mesh = await ask('mesh');
    redraw();
  };
  const onEnd = (reason) => (reason?.status === 401 ? close('This browser’s access has ended.') : 'again');
  const onRefusal = (reason) => onEnd(reason) && noteAnswer(false);
  stops = may('steer')
    ? [
        every(2000, () =>
          fetchMesh()
            .then(() => noteAnswer(true), onRefusal)
            .then(redraw),
        ),
      ]
    : [
        every(5000, fetchMesh),
        follow('events', { onEvent: () => fetchMesh().catch(() => {}), onConnection: redraw, onEnd }),
      ];
  go();
}

function leave() {
  for (const stop of stops) stop();
  stops = [];
  current?.stop();
}

try {
  if (await enter()) {
    document.body.classList.toggle('looks', may('look'));
    document.body.classList.toggle('guest', may('steer'));
    for (const kind of ['click', 'auxclick']) addEventListener(kind, openTab);
    begin();
    addEventListener('hashchange', () => {
      if (new URLSearchParams(location.hash.slice(1)).get('code')) location.reload();
      else if (!shared.isClosed) go();
      scrollTo(0, 0);
    });
    document.addEventListener('visibilitychange', () => (document.hidden ? leave() : begin()));
  } else {
    close('A one-time link is required.');
  }
} catch (reason) {
  close(`${reason.message}.`);
}
