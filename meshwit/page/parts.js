// Shared components: state badges, progress bars, buttons with confirmation, and notifications.

import { draw, h } from './elements.js';
import { ApiError, callApi } from './peer.js';
import { formatCount, formatEstimate, formatNumber, formatTime, now } from './texts.js';

const SHAPES = {
  running: 'M5 3.5v9l7-4.5z',
  paused: 'M4.5 3.5h2.5v9h-2.5zM9 3.5h2.5v9h-2.5z',
  completed: 'M3 8.5l3.4 3.4L13 5l-1.5-1.4-5.1 5.4-2-2z',
  failed: 'M4.4 3L8 6.6 11.6 3 13 4.4 9.4 8 13 11.6 11.6 13 8 9.4 4.4 13 3 11.6 6.6 8 3 4.4z',
  cancelled: 'M3 7h10v2H3z',
  interrupted: 'M9 2L4 9h3l-1 5 6-7H8.5z',
  scheduled: 'M7 3h2v4.5h3.5v2H7z',
  waiting: 'M7 3h2v4.5h3.5v2H7z',
  done: 'M3 8.5l3.4 3.4L13 5l-1.5-1.4-5.1 5.4-2-2z',
  skipped: 'M3 7h10v2H3z',
  stopped: 'M3 7h10v2H3z',
  held: 'M7 3h2v6.5H7zM7 11h2v2H7z',
};

/** A state's icon and label. */
export const stateBadge = (name) => h(`span.state.${name}`, null, stateIcon(name), name);

export const stateIcon = (name) =>
  h('svg.shape', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, h('path', { d: SHAPES[name] ?? SHAPES.held }));

/** A step's progress bar, with counts and the estimated end time. */
export function progressBar({ done, total, failed = 0, ...expected }, isRunning = true, noun = 'item') {
  if (!total) return isRunning ? h('p.numbers', null, `no ${noun}s yet`) : null;
  const failures = failed ? `, ${formatNumber(failed)} failed` : '';
  const when = isRunning && done < total ? formatEstimate(expected) : '';
  return [
    h('progress', { max: total, value: done, 'aria-label': 'progress' }),
    h(
      'p.numbers',
      null,
      h('b', null, formatNumber(done)),
      ` of ${noun === 'item' ? formatNumber(total) : formatCount(total, noun)}${failures}`,
      when ? h('span', null, ` · ${when}`) : null,
    ),
  ];
}

/** Shows why a request to the peer has failed. Throws any other error. */
export function showFailure(reason) {
  if (reason instanceof ApiError) showNotification(reason.message, reason.hint);
  else if (reason instanceof TypeError) showNotification('The peer is not responding.');
  else throw reason;
}

/** Wraps a request to the peer in an event handler that reports the result. */
export function actionHandler(action, redraw) {
  return async (event) => {
    const pressed = event.currentTarget;
    if (pressed.isBusy) return; // a redraw enables it again
    pressed.disabled = pressed.isBusy = true;
    try {
      const message = await action(event);
      if (typeof message === 'string' && message) showNotification(message);
    } catch (reason) {
      showFailure(reason);
    } finally {
      pressed.disabled = pressed.isBusy = false;
      redraw();
    }
  };
}

/**
 * An action button. With a `question`, it asks for confirmation first. `steers` hides it from view-only links, and
 * `owns` also from links that can only submit jobs. A `refusal` disables it, and says why.
 */
export function button(title, action, options = {}) {
  const { question = '', answers = ['Back', title], refusal = null } = options;
  const { redraw = () => {}, kind = '', steers = true, owns = false } = options;
  const run = actionHandler(action, redraw);
  const name = ['button', steers && 'steers', owns && 'owns', kind].filter(Boolean).join('.');
  const onclick = question ? () => confirm(question, answers, run) : run;
  return h(name, { type: 'button', key: title, disabled: Boolean(refusal), title: refusal, onclick }, title);
}

function confirm(question, [back, title], run) {
  const dialog = h(
    'dialog.question',
    { onclose: () => dialog.remove() },
    h('p', null, question),
    h(
      'p.actions',
      null,
      h('button', { type: 'button', onclick: () => dialog.close(), autofocus: true }, back),
      h(
        'button.danger',
        {
          type: 'button',
          onclick: (event) => {
            run(event);
            dialog.close();
          },
        },
        title,
      ),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
}

/** Shows a notification for a few seconds. */
export function showNotification(text, hint = '') {
  const news = document.getElementById('news');
  draw(news, h('p', null, text, hint ? h('small', null, hint) : null));
  clearTimeout(news.timer);
  news.timer = setTimeout(() => draw(news), 8000);
}

/** Sends a request about a job to the peer. */
export const requestJob = (job, action, body = {}) => callApi(`jobs/${encodeURIComponent(job)}/${action}`, body);

/** `laptop: 12 items, den: 4`. */
export function formatItemsByDevice(peers, noun = 'item') {
  const ordered = Object.entries(peers).sort(([, a], [, b]) => b - a);
  const shown = ordered
    .slice(0, 4)
    .map(([name, done], index) => `${name}: ${index ? formatNumber(done) : formatCount(done, noun)}`);
  return [...shown, ...(ordered.length > 4 ? [formatCount(ordered.length - 4, 'more device')] : [])].join(', ');
}

export const titleOf = (job) => job.title || job.name;

export const jobAddress = (job) => `#/jobs/${encodeURIComponent(job.id)}`;

/** What a job waits for and when it should start; '' if it does not wait. */
export function waitingText({ waiting, starts_at: at, state: name }) {
  if (!waiting && name !== 'scheduled') return '';
  const date = Math.abs(at - now()) > 12 * 3600 ? ` on ${new Date(at * 1000).toLocaleDateString()}` : '';
  const time = at ? `${formatTime(at)}${date}` : '';
  if (isOverdue({ waiting, state: name })) return `Overdue since ${time}: waiting ${waiting.split(', overdue')[0]}`;
  if (time && waiting.startsWith('until ')) return `Starts at ${time}`;
  return `Waiting ${waiting}${at > now() ? `; should start at ${time}` : ''}`;
}

export const isOverdue = (job) => job.state === 'scheduled' && job.waiting.includes(', overdue since');

/** Where the results of an ended job are; '' once they have arrived. */
export function deliveryText(job) {
  if (job.is_arriving) return 'The results are arriving on this device';
  if (job.undelivered && job.kind === 'map') return 'The results are kept until they are fetched';
  return job.undelivered ? `The results have not reached ${job.submitter} yet, and are kept until they do` : '';
}

const SEEN = 'seen';

/** Marks a failed job as seen, so that it no longer needs attention. */
export const markSeen = (job) => sessionStorage.setItem(`${SEEN} ${job}`, '1');

export const wasSeen = (job) => sessionStorage.getItem(`${SEEN} ${job}`) !== null;
