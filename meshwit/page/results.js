// Results: image grids, videos, values and downloads.

import { draw, h } from './elements.js';
import { frameTable } from './frames.js';
import { findAnomaly, recordThumbnail } from './oddities.js';
import { button } from './parts.js';
import { callApi, fileAddress, saveFile, unreadable } from './peer.js';
import { formatBytes, formatCount, formatDuration, formatNumber } from './texts.js';

const CELLS_MAX = 240;
const ROOMY_CELLS_MAX = 48;
const IMAGE_TYPES = /^image\/(png|jpeg|gif|webp|avif|bmp)$/;
const VIDEO_TYPES = /^video\/(mp4|webm)$/;

/** The current page of each grid, by key. */
const pages = new Map();

/** All results of a job that has ended. `describeGrid` adds what the job knows to the arguments of each `resultGrid`. */
export function resultSections({ results, trace }, redraw, describeGrid) {
  const textResults = results.filter((result) => result.text);
  const first = results.find((result) => result.files.length > 1);
  const action = button('Download all', downloadAll, { steers: false });
  const withAction = (grid) => ({ ...describeGrid(grid), action });
  return [
    results
      .filter((result) => result.files.length)
      .map((result) => filesSection(result, redraw, result === first ? withAction : describeGrid)),
    textResults.length
      ? h(
          'section',
          { key: 'values' },
          h('h2', null, 'Values'),
          h(
            'dl.values',
            null,
            textResults.map((result) => [
              h('dt', null, result.name),
              h(
                'dd',
                null,
                result.text.length > 300
                  ? h('details', null, h('summary', null, `${result.text.slice(0, 120)}…`), result.text)
                  : result.text,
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
  const address = await callApi(`jobs/${location.hash.split('/')[2]}/download`);
  saveFile(`..${address}`);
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

function filesSection(result, redraw, describeGrid) {
  const [first] = result.files;
  const key = `result ${result.name}`;
  if (result.files.length === 1 && first.place === null) {
    return h('section', { key }, h('h2', null, result.name), fileFigure(first, redraw));
  }
  const files = new Map(result.files.map((file, place) => [file.place ?? place, file]));
  return resultGrid(
    describeGrid({ key, title: result.name, total: Math.max(result.count, files.size), files }),
    redraw,
  );
}

function fileFigure(file, redraw) {
  const source = fileAddress(file, file.name, redraw);
  const shown = VIDEO_TYPES.test(file.media_type)
    ? h('video', { src: source || null, controls: true, loop: true, preload: 'metadata' })
    : IMAGE_TYPES.test(file.media_type)
      ? h('img.large', { src: source || null, alt: file.name })
      : hasPreview(file)
        ? previewOf(file, redraw)
        : null;
  return h('figure', null, shown, h('figcaption', null, downloadLink(file, file.name, redraw)));
}

function saveLinked(event) {
  event.preventDefault();
  if (event.currentTarget.href) saveFile(event.currentTarget.href);
}

const downloadLink = (file, name, redraw) =>
  h(
    'a',
    { href: fileAddress(file, name, redraw, { save: true }) || null, download: name, onclick: saveLinked },
    `Save ${name}`,
    h('span.quiet', null, ` ${formatBytes(file.size)}`),
  );

/** A grid of the results of a step or collection, with empty cells for pending ones. `places` are frames. */
export function resultGrid(grid, redraw) {
  const { key, title, total, files, places = null, about = null, linked = null, unverified = 0, action } = grid;
  const open = (place) => openViewer(place, files, title, about);
  if (files.has(linked?.place)) {
    setTimeout(open, 0, linked.place);
    linked.place = null;
  }
  const first = Math.min(pages.get(key) ?? 0, Math.floor((total - 1) / CELLS_MAX)) * CELLS_MAX;
  const last = Math.min(total, first + CELLS_MAX);
  const turnPage = (by) => () => {
    pages.set(key, first / CELLS_MAX + by);
    redraw();
  };
  const shown = places?.slice(first, last) ?? Array.from({ length: last - first }, (_, at) => first + at);
  const cells = shown.map((place) => cell(place, files, title, open, redraw));
  const held = unverified ? `, ${formatNumber(unverified)} awaiting verification` : '';
  const download = (place) => (files.has(place) ? downloadLink(files.get(place), files.get(place).name, redraw) : null);
  return h(
    'section',
    { key },
    h(
      'div.heading',
      null,
      h('h2', null, title),
      h('p.quiet', null, `${formatNumber(files.size)} of ${formatCount(total, places ? 'frame' : 'result')}${held}`),
      action ? h('p.actions', null, action) : null,
    ),
    h(total > ROOMY_CELLS_MAX ? 'ol.sheet.compact' : 'ol.sheet', null, cells),
    places ? frameTable(shown, download, about) : null,
    total > CELLS_MAX
      ? h(
          'p.actions',
          null,
          h('button', { type: 'button', disabled: !first, onclick: turnPage(-1) }, 'Earlier'),
          h('span', null, `${formatNumber(shown[0])} to ${formatNumber(shown.at(-1))}`),
          h('button', { type: 'button', disabled: last >= total, onclick: turnPage(1) }, 'Later'),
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
  const anomaly = findAnomaly(place, files);
  const onLoad = (event) => {
    recordThumbnail(file.hash, event.target);
    redraw();
  };
  const onError = () => {
    unreadable.add(file.hash);
    redraw();
  };
  return h(
    anomaly ? 'li.odd' : 'li',
    { key: place, title: anomaly || null },
    h(
      'button',
      {
        type: 'button',
        'aria-label': `${title} ${place}${anomaly ? `, ${anomaly}` : ''}`,
        onclick: () => open(place),
      },
      isShown
        ? h('img', {
            src: source || null,
            alt: '',
            loading: 'lazy',
            decoding: 'async',
            onload: onLoad,
            onerror: onError,
          })
        : h('span.type', null, file.media_type.split('/').pop(), h('br'), formatBytes(file.size)),
      h('span', null, anomaly ? `${place} ${anomaly.split(' ')[0]}` : place),
    ),
  );
}

/** Opens one result in the viewer; the arrow keys move between results. */
function openViewer(place, files, title, about) {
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
    const sources = [file, other].map((image) => fileAddress(image, image.name ?? '', show) || null);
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
      isPair ? pair(file, other) : fileFigure({ ...file, name }, show),
      h('p.quiet', null, device ? `${formatDuration(seconds)} on ${device}` : ''),
      log ? h('details', { key: 'log' }, h('summary', null, 'Log'), h('pre', null, log)) : null,
      h(
        'p.actions',
        null,
        h('button', { type: 'button', disabled: at === 0, onclick: () => step(-1) }, 'Back'),
        h('b', null, `${title} ${places[at]}${isPair ? ` and ${places[at + 1]}` : ''}`),
        h('button', { type: 'button', disabled: at === places.length - 1, onclick: () => step(1) }, 'Next'),
        IMAGE_TYPES.test(file.media_type) && other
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
