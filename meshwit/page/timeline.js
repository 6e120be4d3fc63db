// The job timeline: one lane per slot, drawn on a canvas from the peer's data for the visible range.

import { h } from './elements.js';
import { steer } from './parts.js';
import { every } from './peer.js';
import { clock, clockWithSeconds, compareNames, count, duration, number } from './texts.js';

const LABELS = 120;
const AXIS = 22;
const HEIGHT_MAX = 1200;
const LABEL_HEIGHT = 16;
const ATTEMPTS_MAX = 10000;
const SLOW_S = 0.5;
const SLOW_SHOWN = 8;
const STEPS_S = [0.1, 0.5, 1, 5, 10, 30, 60, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 86400, 7 * 86400];
const DARK = matchMedia('(prefers-color-scheme: dark)');
const KINDS = ['done', 'failed', 'another attempt was quicker'];

/**
 * `began` returns the job's start time, in seconds since 1970. `endOf` returns its duration once it has ended.
 * `attempts` is filled by activity and item.
 * `job` has `hasTimeline()`, and the names `noun()`, `item(index)` and `activity(name)`, which may be ''.
 */
export function timeline(redraw, id, began, endOf, attempts, job) {
  let view = null;
  let part = null;
  let asked = 0;
  let isDragged = null;
  let loadedEnd = false;

  async function look() {
    const [begin, end] = part ?? [0, 0];
    asked += 1;
    const mine = asked;
    const found = await steer(id, 'timeline', { begin_s: begin, end_s: end, columns: 400 });
    if (mine !== asked) return;
    const order = found.lanes
      .map((_, lane) => lane)
      .sort(
        (a, b) =>
          compareNames(found.lanes[a].peer, found.lanes[b].peer) || found.lanes[a].worker - found.lanes[b].worker,
      );
    const rows = new Map(order.map((lane, row) => [lane, row]));
    view = {
      ...found,
      lanes: order.map((lane) => found.lanes[lane]),
      cells: found.cells.length ? order.map((lane) => found.cells[lane]) : [],
      bars: found.bars.map(([lane, ...rest]) => [rows.get(lane), ...rest]),
    };
    for (const [lane, , length, activity, first, items] of found.bars.filter((bar) => !bar[6]))
      for (let item = first; item < Math.min(first + items, ATTEMPTS_MAX); item += 1)
        attempts.set(`${found.activities[activity]} ${item}`, {
          device: found.lanes[lane].peer,
          seconds: length / items,
        });
    redraw();
  }
  DARK.onchange = window.onresize = redraw;
  const stop = every(2000, async () => {
    const over = endOf();
    if ((over && over === loadedEnd) || !job.hasTimeline()) return;
    await look();
    loadedEnd = over;
  });

  const canvas = () => document.getElementById('lanes');
  const laneHeight = () => Math.max(1, Math.min(20, Math.floor(HEIGHT_MAX / Math.max(1, view.lanes.length))));

  /** Sets the visible range, to at least a tenth of a second. */
  function go(begin, end) {
    const length = Math.min(view.length_s, Math.max(0.1, end - begin));
    const from = Math.max(0, Math.min(begin, view.length_s - length));
    part = length >= view.length_s ? null : [from, from + length];
    look().catch(() => {});
  }

  const zoom = (factor, at = (view.begin_s + view.end_s) / 2) =>
    go(at - (at - view.begin_s) * factor, at + (view.end_s - at) * factor);
  const shift = (share) =>
    go(view.begin_s + share * (view.end_s - view.begin_s), view.end_s + share * (view.end_s - view.begin_s));
  const timeAt = (event) =>
    view.begin_s + ((event.offsetX - LABELS) / (canvas().clientWidth - LABELS)) * (view.end_s - view.begin_s);

  const controls = {
    onwheel: (event) => {
      if (!event.ctrlKey && !event.shiftKey) return;
      event.preventDefault();
      zoom(event.deltaY + event.deltaX > 0 ? 1.4 : 0.7, timeAt(event));
    },
    onpointerdown: (event) => {
      isDragged = { at: timeAt(event), begin: view.begin_s, end: view.end_s };
      canvas().setPointerCapture(event.pointerId);
    },
    onpointerup: (event) => {
      const { at } = isDragged ?? {};
      isDragged = null;
      const to = timeAt(event);
      if (Math.abs(to - at) > (view.end_s - view.begin_s) / 50) go(Math.min(at, to), Math.max(at, to));
    },
    onpointermove: (event) => {
      canvas().title = told(event);
    },
    onkeydown: (event) => {
      const deed = {
        '+': () => zoom(0.5),
        '-': () => zoom(2),
        ArrowLeft: () => shift(-0.25),
        ArrowRight: () => shift(0.25),
        Home: () => go(0, view.length_s),
      }[event.key];
      if (!deed) return;
      event.preventDefault();
      deed();
    },
  };

  /** The tooltip for the pointer position. */
  function told(event) {
    const lane = Math.floor((event.offsetY - AXIS) / laneHeight());
    const at = timeAt(event);
    const place = view.lanes[lane];
    if (!place || event.offsetX < LABELS) return '';
    const bar = view.bars.find(([on, from, length]) => on === lane && from <= at && at <= from + length);
    if (!bar) return `${place.peer}, slot ${place.worker}, ${clockWithSeconds(began() + at)}`;
    const [, , length, activity, item, items, kind] = bar;
    const what = items > 1 ? `${count(items, job.noun())} from ${job.item(item)}` : job.item(item);
    const name = [job.activity(view.activities[activity]), what].filter(Boolean).join(', ');
    return `${name}: ${KINDS[kind]}, ${duration(length)} on ${place.peer}`;
  }

  function paint() {
    const place = canvas();
    const look = `${place?.clientWidth} ${DARK.matches}`;
    if (!place || !view || (place.shown === view && place.look === look)) return;
    [place.shown, place.look] = [view, look];
    const style = getComputedStyle(document.documentElement);
    const colour = (name) => style.getPropertyValue(`--${name}`);
    const [width, height, lane] = [place.clientWidth, AXIS + view.lanes.length * laneHeight() + 4, laneHeight()];
    const ratio = devicePixelRatio || 1;
    place.width = width * ratio;
    place.height = height * ratio;
    place.style.height = `${height}px`;
    const pen = place.getContext('2d');
    pen.scale(ratio, ratio);
    pen.font = `12px ${style.fontFamily}`;
    const x = (at) => LABELS + ((at - view.begin_s) / (view.end_s - view.begin_s)) * (width - LABELS);

    const step = STEPS_S.find((each) => (each / (view.end_s - view.begin_s)) * (width - LABELS) > 90) ?? STEPS_S.at(-1);
    let before = '';
    for (let at = Math.ceil(view.begin_s / step) * step; at <= view.end_s; at += step) {
      pen.fillStyle = colour('line');
      pen.fillRect(x(at), AXIS - 4, 1, height);
      pen.fillStyle = colour('quiet');
      const text = (step < 60 ? clockWithSeconds : clock)(began() + at);
      if (x(at) + 4 + pen.measureText(text).width < width && text !== before) pen.fillText(text, x(at) + 4, 12);
      before = text;
    }
    let labelsEnd = 0;
    view.lanes.forEach(({ peer }, row) => {
      if ((row && view.lanes[row - 1].peer === peer) || row * lane < labelsEnd) return;
      labelsEnd = row * lane + LABEL_HEIGHT;
      pen.fillStyle = colour('ink');
      pen.fillText(peer.length > 16 ? `${peer.slice(0, 15)}…` : peer, 0, AXIS + row * lane + 14);
    });
    pen.fillStyle = colour('accent');
    view.cells.forEach((cells, row) =>
      [...cells].forEach((digit, column) => {
        if (digit === '0') return;
        pen.globalAlpha = digit / 9;
        const cell = (width - LABELS) / cells.length;
        pen.fillRect(LABELS + column * cell, AXIS + row * lane, cell + 0.5, Math.max(1, lane - 2));
      }),
    );
    for (const [row, from, length, , , , kind] of view.bars) {
      const left = Math.max(LABELS, x(from));
      const long = Math.max(kind === 1 ? 3 : 1, Math.min(width, x(from + length)) - left - (lane > 6 ? 1 : 0));
      const gap = kind === 1 || lane < 6 ? 0 : 3;
      pen.globalAlpha = kind === 2 ? 0.35 : 1;
      pen.fillStyle = colour(kind === 1 ? 'bad' : 'accent');
      pen.fillRect(left, AXIS + row * lane + gap, long, Math.max(1, lane - 2 - 2 * gap));
    }
    pen.globalAlpha = 1;
    for (const [at] of view.marks.filter((mark) => mark[0] >= view.begin_s && mark[0] <= view.end_s)) {
      pen.fillStyle = colour('bad');
      pen.fillRect(x(at), AXIS - 8, 2, height);
    }
  }

  /** Items that took over three times the median for their activity, slowest first. */
  function slow() {
    const first = new Map(); // the first item of a slot also waits for imports
    for (const [lane, from] of view.bars) first.set(lane, Math.min(from, first.get(lane) ?? Infinity));
    const alone = view.bars.filter(
      ([lane, from, , , , items, kind]) => items === 1 && kind === 0 && from > first.get(lane),
    );
    const usual = view.activities.map((_, activity) => {
      const lengths = alone
        .filter((bar) => bar[3] === activity)
        .map((bar) => bar[2])
        .sort((a, b) => a - b);
      return lengths.length < 5 ? Infinity : lengths[Math.floor(lengths.length / 2)];
    });
    return alone
      .filter(([, , length, activity]) => length > SLOW_S && length > 3 * usual[activity])
      .sort((a, b) => b[2] - a[2])
      .map(
        ([lane, , length, activity, item]) =>
          `${job.item(item)} took ${duration(length)} on ${view.lanes[lane].peer}; ${job.activity(view.activities[activity]) || `a ${job.noun()}`} typically takes ${duration(usual[activity])}`,
      );
  }

  function draw() {
    if (!view?.lanes.length) return null;
    const zoomed = part !== null;
    const lagging = slow();
    requestAnimationFrame(paint);
    return h(
      'section',
      { key: 'timeline' },
      h(
        'div.heading',
        null,
        h('h2', null, 'Timeline'),
        h(
          'p.actions',
          null,
          h('button', { type: 'button', 'aria-label': 'Zoom in', onclick: () => zoom(0.5) }, '+'),
          h('button', { type: 'button', 'aria-label': 'Zoom out', disabled: !zoomed, onclick: () => zoom(2) }, '−'),
          h('button', { type: 'button', disabled: !zoomed, onclick: () => go(0, view.length_s) }, 'All'),
        ),
      ),
      h('canvas', {
        id: 'lanes',
        key: `lanes ${id}`,
        keep: true,
        tabindex: 0,
        role: 'img',
        'aria-label': `One lane for each of ${count(view.lanes.length, 'slot')}; the table below has its numbers`,
        ...controls,
      }),
      h(
        'p.quiet.legend',
        null,
        h('span.done', null, 'done'),
        h('span.failed', null, 'failed'),
        h('span.surplus', null, 'another attempt was quicker'),
        view.cells.length ? `shade: how busy, for ${count(view.count, 'attempt')}` : null,
      ),
      view.marks.length
        ? h(
            'ul.quiet.marks',
            null,
            view.marks.slice(-8).map(([at, text]) => h('li', null, `${clockWithSeconds(began() + at)} ${text}`)),
          )
        : null,
      lagging.length ? h('p', null, `${count(lagging.length, job.noun())} took three times as long as usual:`) : null,
      lagging.length
        ? h(
            'ul.quiet.marks',
            null,
            lagging.slice(0, SLOW_SHOWN).map((text) => h('li', null, text)),
          )
        : null,
      h('details', null, h('summary', null, 'As a table'), table()),
    );
  }

  /** Statistics per device for the visible range. */
  function table() {
    const rows = new Map();
    const length = view.end_s - view.begin_s;
    view.lanes.forEach(({ peer }, row) => {
      const about = rows.get(peer) ?? { slots: 0, busy: 0, done: 0, failed: 0 };
      const bars = view.bars.filter((bar) => bar[0] === row);
      const cells = view.cells[row];
      about.slots += 1;
      about.busy += cells
        ? [...cells].reduce((sum, digit) => sum + digit / 9, 0) / cells.length
        : bars.reduce((sum, bar) => sum + bar[2], 0) / length;
      about.done += bars.filter((bar) => bar[6] === 0).reduce((sum, bar) => sum + bar[5], 0);
      about.failed += bars.filter((bar) => bar[6] === 1).length;
      rows.set(peer, about);
    });
    const isCounted = !view.cells.length;
    return h(
      'table',
      null,
      h(
        'thead',
        null,
        h(
          'tr',
          null,
          ['device', 'slots', 'busy', isCounted && 'done', 'failed']
            .filter(Boolean)
            .map((name) => h('th', { scope: 'col' }, name)),
        ),
      ),
      h(
        'tbody',
        null,
        [...rows].map(([peer, { slots, busy, done, failed }]) =>
          h(
            'tr',
            { key: peer },
            h('th', { scope: 'row' }, peer),
            h('td', null, number(slots)),
            h('td', null, `${Math.min(100, Math.round((100 * busy) / slots))} %`),
            isCounted ? h('td', null, number(done)) : null,
            h('td', null, number(failed)),
          ),
        ),
      ),
    );
  }

  return { draw, stop };
}
