// The job timeline: one lane per slot, drawn on a canvas from the peer's data for the visible range.

import { h } from './elements.js';
import { requestJob } from './parts.js';
import { poll } from './peer.js';
import { compareNames, formatCount, formatDuration, formatNumber, formatTime, formatTimeWithSeconds } from './texts.js';

const LABELS_WIDTH = 120;
const AXIS_HEIGHT = 22;
const HEIGHT_MAX = 1200;
const LABEL_HEIGHT = 16;
const ATTEMPTS_MAX = 10000;
const SLOW_S = 0.5;
const SLOW_SHOWN = 8;
const STEPS_S = [0.1, 0.5, 1, 5, 10, 30, 60, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 86400, 7 * 86400];
const DARK = matchMedia('(prefers-color-scheme: dark)');
const KINDS = ['done', 'failed', 'another attempt was quicker'];
/** The kinds of lost time, by their numbers. Each has a colour in the style sheet. */
const PHASES = [
  { name: 'start-up', style: 'startup' },
  { name: 'transfer', style: 'transfer' },
  { name: 'repeats', style: 'repeated' },
];
const RUNNING_MAX = 1000;
/** A slot may begin its next item this long before the result of the last one has arrived. */
const OVERLAP_S = 1;

/** The running items of a job; none while its leader cannot list them. */
export const listRunning = (id) =>
  requestJob(id, 'items', { state: 'running', limit: RUNNING_MAX }).then(
    (page) => page.items,
    () => [],
  );

/** Gives each running item a free lane of its device, and adds lanes to the view as needed. */
function placeRunning(view, items) {
  const ends = view.lanes.map(() => 0);
  for (const [lane, from, length] of view.bars) ends[lane] = Math.max(ends[lane], from + length);
  return [...items]
    .sort((a, b) => b.seconds - a.seconds)
    .map((item) => {
      const from = Math.max(0, view.length_s - item.seconds);
      const own = [...view.lanes.keys()].filter((lane) => view.lanes[lane].peer === item.device);
      let [lane] = own.filter((other) => ends[other] <= from + OVERLAP_S).sort((a, b) => ends[a] - ends[b]);
      if (lane === undefined) {
        const worker = 1 + Math.max(-1, ...own.map((other) => view.lanes[other].worker));
        lane = view.lanes.push({ peer: item.device, worker }) - 1;
        if (view.cells.length) view.cells.push('0');
      }
      ends[lane] = Infinity;
      return { ...item, lane, from };
    });
}

/**
 * `startTime` returns the job's start time, in seconds since 1970. `endOf` returns its duration once it has ended.
 * `attempts` is filled by activity and item.
 * `job` has `hasTimeline()`, `runningItems()`, and the names `noun()`, `item(index)` and `activity(name)`,
 * which may be ''.
 */
export function timelineSection(redraw, id, startTime, endOf, attempts, job) {
  let view = null;
  let range = null;
  let requestCount = 0;
  let drag = null;
  let loadedEnd = false;

  async function refresh() {
    const [begin, end] = range ?? [0, 0];
    requestCount += 1;
    const requestNumber = requestCount;
    const found = await requestJob(id, 'timeline', { begin_s: begin, end_s: end, columns: 400 });
    const runningItems = await job.runningItems();
    if (requestNumber !== requestCount) return;
    const running = placeRunning(found, runningItems);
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
      phases: found.phases.map(([lane, ...rest]) => [rows.get(lane), ...rest]),
      running: running
        .filter((item) => item.from <= found.end_s)
        .map((item) => ({ ...item, lane: rows.get(item.lane) })),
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
  const stop = poll(2000, async () => {
    const over = endOf();
    if ((over && over === loadedEnd) || !job.hasTimeline()) return;
    await refresh();
    loadedEnd = over;
  });

  const canvas = () => document.getElementById('lanes');
  const laneHeight = () => Math.max(1, Math.min(20, Math.floor(HEIGHT_MAX / Math.max(1, view.lanes.length))));

  /** Sets the visible range, to at least a tenth of a second. */
  function setRange(begin, end) {
    const length = Math.min(view.length_s, Math.max(0.1, end - begin));
    const from = Math.max(0, Math.min(begin, view.length_s - length));
    range = length >= view.length_s ? null : [from, from + length];
    refresh().catch(() => {});
  }

  const zoom = (factor, at = (view.begin_s + view.end_s) / 2) =>
    setRange(at - (at - view.begin_s) * factor, at + (view.end_s - at) * factor);
  const shift = (share) =>
    setRange(view.begin_s + share * (view.end_s - view.begin_s), view.end_s + share * (view.end_s - view.begin_s));
  const timeAt = (event) =>
    view.begin_s +
    ((event.offsetX - LABELS_WIDTH) / (canvas().clientWidth - LABELS_WIDTH)) * (view.end_s - view.begin_s);

  const controls = {
    onwheel: (event) => {
      if (!event.ctrlKey && !event.shiftKey) return;
      event.preventDefault();
      zoom(event.deltaY + event.deltaX > 0 ? 1.4 : 0.7, timeAt(event));
    },
    onpointerdown: (event) => {
      drag = { at: timeAt(event), begin: view.begin_s, end: view.end_s };
      canvas().setPointerCapture(event.pointerId);
    },
    onpointerup: (event) => {
      const { at } = drag ?? {};
      drag = null;
      const to = timeAt(event);
      if (Math.abs(to - at) > (view.end_s - view.begin_s) / 50) setRange(Math.min(at, to), Math.max(at, to));
    },
    onpointermove: (event) => {
      canvas().title = tooltip(event);
    },
    onkeydown: (event) => {
      const action = {
        '+': () => zoom(0.5),
        '-': () => zoom(2),
        ArrowLeft: () => shift(-0.25),
        ArrowRight: () => shift(0.25),
        Home: () => setRange(0, view.length_s),
      }[event.key];
      if (!action) return;
      event.preventDefault();
      action();
    },
  };

  /** The tooltip for the pointer position. */
  function tooltip(event) {
    const lane = Math.floor((event.offsetY - AXIS_HEIGHT) / laneHeight());
    const at = timeAt(event);
    const place = view.lanes[lane];
    if (!place || event.offsetX < LABELS_WIDTH) return '';
    const running = view.running.find((item) => item.lane === lane && item.from <= at);
    if (running) {
      const state = running.overdue ? 'overdue' : 'running';
      return `${job.noun()} ${running.number}: ${state}, ${formatDuration(running.seconds)} on ${place.peer}`;
    }
    const isHit = ([on, from, length]) => on === lane && from <= at && at <= from + length;
    const [bar, phase] = [view.bars.find(isHit), view.phases.find(isHit)];
    const loss = phase ? `${PHASES[phase[3]]?.name}: ${formatDuration(phase[2])}` : '';
    if (!bar && loss) return `${loss} on ${place.peer}`;
    if (!bar) return `${place.peer}, slot ${place.worker}, ${formatTimeWithSeconds(startTime() + at)}`;
    const [, , length, activity, item, items, kind] = bar;
    const what = items > 1 ? `${formatCount(items, job.noun())} from ${job.item(item)}` : job.item(item);
    const name = [job.activity(view.activities[activity]), what].filter(Boolean).join(', ');
    return `${name}: ${KINDS[kind]}, ${formatDuration(length)} on ${place.peer}${loss && `; ${loss}`}`;
  }

  function paint() {
    const place = canvas();
    const appearance = `${place?.clientWidth} ${DARK.matches}`;
    if (!place || !view || (place.shown === view && place.look === appearance)) return;
    [place.shown, place.look] = [view, appearance];
    const style = getComputedStyle(document.documentElement);
    const colour = (name) => style.getPropertyValue(`--${name}`);
    const [width, height, lane] = [place.clientWidth, AXIS_HEIGHT + view.lanes.length * laneHeight() + 4, laneHeight()];
    const ratio = devicePixelRatio || 1;
    place.width = width * ratio;
    place.height = height * ratio;
    place.style.height = `${height}px`;
    const context = place.getContext('2d');
    context.scale(ratio, ratio);
    context.font = `12px ${style.fontFamily}`;
    const x = (at) => LABELS_WIDTH + ((at - view.begin_s) / (view.end_s - view.begin_s)) * (width - LABELS_WIDTH);

    const step =
      STEPS_S.find((seconds) => (seconds / (view.end_s - view.begin_s)) * (width - LABELS_WIDTH) > 90) ??
      STEPS_S.at(-1);
    let before = '';
    for (let at = Math.ceil(view.begin_s / step) * step; at <= view.end_s; at += step) {
      context.fillStyle = colour('line');
      context.fillRect(x(at), AXIS_HEIGHT - 4, 1, height);
      context.fillStyle = colour('quiet');
      const text = (step < 60 ? formatTimeWithSeconds : formatTime)(startTime() + at);
      if (x(at) + 4 + context.measureText(text).width < width && text !== before) context.fillText(text, x(at) + 4, 12);
      before = text;
    }
    let labelsEnd = 0;
    view.lanes.forEach(({ peer }, row) => {
      if ((row && view.lanes[row - 1].peer === peer) || row * lane < labelsEnd) return;
      labelsEnd = row * lane + LABEL_HEIGHT;
      context.fillStyle = colour('ink');
      context.fillText(peer.length > 16 ? `${peer.slice(0, 15)}…` : peer, 0, AXIS_HEIGHT + row * lane + 14);
    });
    context.fillStyle = colour('accent');
    view.cells.forEach((cells, row) =>
      [...cells].forEach((digit, column) => {
        if (digit === '0') return;
        context.globalAlpha = digit / 9;
        const cell = (width - LABELS_WIDTH) / cells.length;
        context.fillRect(LABELS_WIDTH + column * cell, AXIS_HEIGHT + row * lane, cell + 0.5, Math.max(1, lane - 2));
      }),
    );
    for (const [row, from, length, , , , kind] of view.bars) {
      const left = Math.max(LABELS_WIDTH, x(from));
      const barWidth = Math.max(kind === 1 ? 3 : 1, Math.min(width, x(from + length)) - left - (lane > 6 ? 1 : 0));
      const gap = kind === 1 || lane < 6 ? 0 : 3;
      context.globalAlpha = kind === 2 ? 0.35 : 1;
      context.fillStyle = colour(kind === 1 ? 'bad' : 'accent');
      context.fillRect(left, AXIS_HEIGHT + row * lane + gap, barWidth, Math.max(1, lane - 2 - 2 * gap));
    }
    context.globalAlpha = 1;
    const outline = (row, from, to) => {
      const left = Math.max(LABELS_WIDTH, x(from));
      const gap = lane < 10 ? 0 : 3;
      const top = AXIS_HEIGHT + row * lane + gap;
      return [left, top, Math.max(1, Math.min(width, x(to)) - left), Math.max(1, lane - 2 - 2 * gap)];
    };
    for (const [row, from, length, kind] of view.phases) {
      context.fillStyle = colour(PHASES[kind]?.style);
      context.fillRect(...outline(row, from, from + length));
    }
    for (const item of view.running) {
      context.strokeStyle = colour(item.overdue ? 'bad' : 'accent');
      context.lineWidth = item.overdue ? 2 : 1;
      context.strokeRect(...outline(item.lane, item.from, view.length_s));
    }
    for (const [at] of view.marks.filter((mark) => mark[0] >= view.begin_s && mark[0] <= view.end_s)) {
      context.fillStyle = colour('bad');
      context.fillRect(x(at), AXIS_HEIGHT - 8, 2, height);
    }
  }

  /** Items that took over three times the median for their activity, slowest first. */
  function findSlowItems() {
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
          `${job.item(item)} took ${formatDuration(length)} on ${view.lanes[lane].peer}; ${job.activity(view.activities[activity]) || `a ${job.noun()}`} typically takes ${formatDuration(usual[activity])}`,
      );
  }

  function draw() {
    if (!view?.lanes.length) return null;
    const zoomed = range !== null;
    const lagging = findSlowItems();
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
          h('button', { type: 'button', disabled: !zoomed, onclick: () => setRange(0, view.length_s) }, 'All'),
        ),
      ),
      h('canvas', {
        id: 'lanes',
        key: `lanes ${id}`,
        keep: true,
        tabindex: 0,
        role: 'img',
        'aria-label': `One lane for each of ${formatCount(view.lanes.length, 'slot')}; the table below has its numbers`,
        ...controls,
      }),
      h(
        'p.quiet.legend',
        null,
        h('span.done', null, 'done'),
        h('span.failed', null, 'failed'),
        h('span.surplus', null, 'another attempt was quicker'),
        PHASES.map(({ name, style }) => h(`span.${style}`, null, name)),
        view.running.length ? h('span.unfinished', null, 'running') : null,
        view.cells.length ? `shade: how busy, for ${formatCount(view.count, 'attempt')}` : null,
      ),
      view.marks.length
        ? h(
            'ul.quiet.marks',
            null,
            view.marks
              .slice(-8)
              .map(([at, text]) => h('li', null, `${formatTimeWithSeconds(startTime() + at)} ${text}`)),
          )
        : null,
      lagging.length
        ? h('p', null, `${formatCount(lagging.length, job.noun())} took three times as long as usual:`)
        : null,
      lagging.length
        ? h(
            'ul.quiet.marks',
            null,
            lagging.slice(0, SLOW_SHOWN).map((text) => h('li', null, text)),
          )
        : null,
      h(
        'details',
        null,
        h('summary', null, 'As a table'),
        h('div.table', { tabindex: 0, role: 'region', 'aria-label': 'Time by device' }, table()),
      ),
    );
  }

  /** Statistics per device for the visible range. */
  function table() {
    const rows = new Map();
    const length = view.end_s - view.begin_s;
    view.lanes.forEach(({ peer }, row) => {
      const totals = rows.get(peer) ?? { slots: 0, busy: 0, done: 0, failed: 0, running: 0, lost: PHASES.map(() => 0) };
      const bars = view.bars.filter((bar) => bar[0] === row);
      const cells = view.cells[row];
      totals.slots += 1;
      totals.busy += cells
        ? [...cells].reduce((sum, digit) => sum + digit / 9, 0) / cells.length
        : bars.reduce((sum, bar) => sum + bar[2], 0) / length;
      totals.done += bars.filter((bar) => bar[6] === 0).reduce((sum, bar) => sum + bar[5], 0);
      totals.failed += bars.filter((bar) => bar[6] === 1).length;
      for (const item of view.running.filter(({ lane }) => lane === row)) {
        totals.running += 1;
        totals.busy += (view.end_s - Math.max(view.begin_s, item.from)) / length;
      }
      for (const [, , seconds, kind] of view.phases.filter(([lane]) => lane === row)) totals.lost[kind] += seconds;
      rows.set(peer, totals);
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
          ['device', 'slots', 'busy', isCounted && 'done', 'failed', 'running', ...PHASES.map(({ name }) => name)]
            .filter(Boolean)
            .map((name) => h('th', { scope: 'col' }, name)),
        ),
      ),
      h(
        'tbody',
        null,
        [...rows].map(([peer, { slots, busy, done, failed, running, lost }]) =>
          h(
            'tr',
            { key: peer },
            h('th', { scope: 'row' }, peer),
            h('td', null, formatNumber(slots)),
            h('td', null, `${Math.min(100, Math.round((100 * busy) / slots))} %`),
            isCounted ? h('td', null, formatNumber(done)) : null,
            h('td', null, formatNumber(failed)),
            h('td', null, formatNumber(running)),
            lost.map((seconds) => h('td', null, formatDuration(seconds / slots))),
          ),
        ),
      ),
    );
  }

  return { draw, stop };
}
