// Results: image grids, videos, values and downloads.

import { draw, h } from './elements.js';
import { frameTable } from './frames.js';
import { note, oddity } from './oddities.js';
import { button } from './parts.js';
import { ask, fileAddress } from './peer.js';
import { bytes, count, duration, number } from './texts.js';

const CELLS_MAX = 240;
const ROOMY_CELLS_MAX = 48;
const SHOWN = /^image\/(png|jpeg|gif|webp|avif|bmp)$/;
const PLAYED = /^video\/(mp4|webm)$/;

/** Hashes of images that the browser cannot display. */
const unreadable = new Set();
/** The current page of each grid, by key. */
const pages = new Map();

/** All results of a job that has ended. `described` adds what the job knows to the arguments of each `sheet`. */
export function values({ results, trace }, redraw, described) {
  const texts = results.filter((each) => each.text);
  const first = results.find((each) => each.files.length > 1);
  const action = button('Download all', downloadAll, { steers: false });
  const withAction = (grid) => ({ ...described(grid), action });
  return [
    results
      .filter((each) => each.files.length)
      .map((each) => filesOf(each, redraw, each === first ? withAction : described)),
    texts.length
      ? h(
          'section',
          { key: 'values' },
          h('h2', null, 'Values'),
          h(
            'dl.values',
            null,
            texts.map((each) => [
              h('dt', null, each.name),
              h(
                'dd',
                null,
                each.text.length > 300
                  ? h('details', null, h('summary', null, `${each.text.slice(0, 120)}…`), each.text)
                  : each.text,
              ),
            ]),
          ),
        )
      : null,
    trace.length ? h('section', { key: 'trace' }, h('h2', null, 'Trace'), h('pre', null, trace.join('\n'))) : null,
  ];
}

/** Saves the files of the job on this page as one archive, which the browser streams to disk. */
async function downloadAll() {
  const address = await ask(`jobs/${location.hash.split('/')[2]}/download`);
  h('a', { href: `..${address}`, download: '' }).click();
}

/** An archive may be a frame with several files. */
const hasPreview = (file) => /^image\/|^application\/zip$/.test(file.media_type) && !unreadable.has(file.hash);

function previewOf(file, redraw) {
  const onerror = () => {
    unreadable.add(file.hash);
    redraw();
  };
  const src = fileAddress(file, file.name, redraw, { preview: true }) || null;
  return h('img.large', { src, alt: `Preview of ${file.name}`, onerror });
}

function filesOf(result, redraw, described) {
  const [first] = result.files;
  const key = `result ${result.name}`;
  if (result.files.length === 1 && first.place === null) {
    return h('section', { key }, h('h2', null, result.name), single(first, redraw));
  }
  const files = new Map(result.files.map((file, place) => [file.place ?? place, file]));
  return sheet(described({ key, title: result.name, total: Math.max(result.count, files.size), files }), redraw);
}

function single(file, redraw) {
  const source = fileAddress(file, file.name, redraw);
  const shown = PLAYED.test(file.media_type)
    ? h('video', { src: source || null, controls: true, loop: true, preload: 'metadata' })
    : SHOWN.test(file.media_type)
      ? h('img.large', { src: source || null, alt: file.name })
      : hasPreview(file)
        ? previewOf(file, redraw)
        : null;
  return h('figure', null, shown, h('figcaption', null, saving(file, file.name, redraw)));
}

const saving = (file, name, redraw) =>
  h(
    'a',
    { href: fileAddress(file, name, redraw, { save: true }) || null, download: name },
    `Save ${name}`,
    h('span.quiet', null, ` ${bytes(file.size)}`),
  );

/** A grid of the results of a step or collection, with empty cells for pending ones. `places` are frames. */
export function sheet(grid, redraw) {
  const { key, title, total, files, places = null, about = null, linked = null, unverified = 0, action } = grid;
  const open = (place) => look(place, files, title, about);
  if (files.has(linked?.place)) {
    setTimeout(open, 0, linked.place);
    linked.place = null;
  }
  const first = Math.min(pages.get(key) ?? 0, Math.floor((total - 1) / CELLS_MAX)) * CELLS_MAX;
  const last = Math.min(total, first + CELLS_MAX);
  const turn = (by) => () => {
    pages.set(key, first / CELLS_MAX + by);
    redraw();
  };
  const shown = places?.slice(first, last) ?? Array.from({ length: last - first }, (_, at) => first + at);
  const cells = shown.map((place) => cell(place, files, title, open, redraw));
  const held = unverified ? `, ${number(unverified)} awaiting verification` : '';
  const download = (place) => (files.has(place) ? saving(files.get(place), files.get(place).name, redraw) : null);
  return h(
    'section',
    { key },
    h(
      'div.heading',
      null,
      h('h2', null, title),
      h('p.quiet', null, `${number(files.size)} of ${count(total, places ? 'frame' : 'result')}${held}`),
      action ? h('p.actions', null, action) : null,
    ),
    h(total > ROOMY_CELLS_MAX ? 'ol.sheet.compact' : 'ol.sheet', null, cells),
    places ? frameTable(shown, download, about) : null,
    total > CELLS_MAX
      ? h(
          'p.actions',
          null,
          h('button', { type: 'button', disabled: !first, onclick: turn(-1) }, 'Earlier'),
          h('span', null, `${number(shown[0])} to ${number(shown.at(-1))}`),
          h('button', { type: 'button', disabled: last >= total, onclick: turn(1) }, 'Later'),
        )
      : null,
  );
}

function cell(place, files, title, open, redraw) {
  const file = files.get(place);
  if (!file) return h('li.missing', { key: place }, h('span', null, place));
  const name = file.name ?? `${place}`;
  const isShown = hasPreview(file);
  const source = isShown ? fileAddress(file, name, redraw, { preview: true }) : '';
  const odd = oddity(place, files);
  const loaded = (event) => {
    note(file.hash, event.target);
    redraw();
  };
  const failed = () => {
    unreadable.add(file.hash);
    redraw();
  };
  return h(
    odd ? 'li.odd' : 'li',
    { key: place, title: odd || null },
    h(
      'button',
      {
        type: 'button',
        'aria-label': `${title} ${place}${odd ? `, ${odd}` : ''}`,
        onclick: () => open(place),
      },
      isShown
        ? h('img', {
            src: source || null,
            alt: '',
            loading: 'lazy',
            decoding: 'async',
            onload: loaded,
            onerror: failed,
          })
        : h('span.type', null, file.media_type.split('/').pop(), h('br'), bytes(file.size)),
      h('span', null, odd ? `${place} ${odd.split(' ')[0]}` : place),
    ),
  );
}

/** Opens one result in the viewer; the arrow keys move between results. */
function look(place, files, title, about) {
  const address = location.hash.split('/').slice(0, 3).join('/');
  const places = [...files.keys()].sort((a, b) => a - b);
  let at = places.indexOf(place);
  const dialog = h('dialog.viewer', {
    onclose: () => {
      if (location.hash.startsWith(address)) history.replaceState(null, '', address);
      dialog.remove();
    },
    onkeydown: ({ key, target }) => (target.type === 'range' ? null : step({ ArrowLeft: -1, ArrowRight: 1 }[key] ?? 0)),
    onclick: (event) => (event.target === dialog ? dialog.close() : null),
  });
  let isCompared = false;
  const compare = () => {
    isCompared = !isCompared;
    show();
  };
  /** Compares an image with the next one, split by a slider. */
  function pair(file, other) {
    const sources = [file, other].map((each) => fileAddress(each, each.name ?? '', show) || null);
    const slide = (event) => {
      dialog.querySelector('.over').style.clipPath = `inset(0 0 0 ${event.target.value}%)`;
    };
    return h(
      'figure',
      null,
      h(
        'div.pair',
        { key: 'pair', keep: sources.join() },
        h('img.large', { src: sources[0], alt: '' }),
        h('img.large.over', { src: sources[1], alt: '' }),
      ),
      h('input', { type: 'range', value: 50, 'aria-label': 'Visible part of the first image', oninput: slide }),
    );
  }
  function step(by) {
    at = Math.min(places.length - 1, Math.max(0, at + by));
    show();
  }
  function show() {
    const file = files.get(places[at]);
    const name = file.name ?? `${title}-${places[at]}.${file.media_type.split('/').pop()}`;
    const other = files.get(places[at + 1]);
    const { device, seconds, log, again } = about?.(places[at]) ?? {};
    if (dialog.isConnected) history.replaceState(null, '', `${address}/${places[at]}`);
    const isPair = isCompared && other;
    draw(
      dialog,
      isPair ? pair(file, other) : single({ ...file, name }, show),
      h('p.quiet', null, device ? `${duration(seconds)} on ${device}` : ''),
      log ? h('details', { key: 'log' }, h('summary', null, 'Log'), h('pre', null, log)) : null,
      h(
        'p.actions',
        null,
        h('button', { type: 'button', disabled: at === 0, onclick: () => step(-1) }, 'Back'),
        h('b', null, `${title} ${places[at]}${isPair ? ` and ${places[at + 1]}` : ''}`),
        h('button', { type: 'button', disabled: at === places.length - 1, onclick: () => step(1) }, 'Next'),
        SHOWN.test(file.media_type) && other
          ? h(
              'button',
              { type: 'button', 'aria-pressed': String(isCompared), onclick: compare },
              'Compare with the next',
            )
          : null,
        again,
        h('button', { type: 'button', onclick: () => dialog.close() }, 'Close'),
      ),
    );
  }
  document.body.append(dialog);
  show();
  dialog.showModal();
}
