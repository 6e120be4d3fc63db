// The Jobs view: jobs that need attention, running jobs, and a searchable history by day.

import { h } from './elements.js';
import { fileOf, hasOwnScript, nounOf, reword } from './kinds.js';
import {
  deliveryText,
  formatItemsByDevice,
  isOverdue,
  jobAddress,
  progressBar,
  stateBadge,
  stateIcon,
  titleOf,
  waitingText,
  wasSeen,
} from './parts.js';
import { callApi, fileAddress, poll } from './peer.js';
import { formatCount, formatDay, formatDuration, formatNumber, formatTime, now } from './texts.js';

const RUNNING_STATES = ['running', 'paused'];
const UNFINISHED_STATES = [...RUNNING_STATES, 'held', 'scheduled'];
const RECENT_FAILURE_S = 24 * 3600;
const ROWS_MAX = 200;
/** The search query, kept when switching views. */
let query = '';

export function jobsView(redraw, shared) {
  let known = null;
  let older = [];
  let searchTimer = 0;

  const stop = poll(1000, async () => {
    known = await callApi('jobs');
    redraw();
  });

  function onSearch(event) {
    query = event.target.value.trim();
    older = [];
    clearTimeout(searchTimer);
    if (query) {
      searchTimer = setTimeout(async () => {
        older = await callApi('find', { like: query });
        redraw();
      }, 250);
    }
    redraw();
  }

  function renderPage() {
    if (known === null) return h('p.empty', null, 'Loading…');
    if (!known.length && !shared.mesh?.pending.length) return emptyState();
    const needingAttention = known.filter((job) => needsAttention(job, known));
    const running = known.filter((job) => RUNNING_STATES.includes(job.state));
    const held = known.filter((job) => job.state === 'held');
    const scheduled = known.filter((job) => job.state === 'scheduled');
    scheduled.sort((a, b) => (a.starts_at ?? Number.MAX_VALUE) - (b.starts_at ?? Number.MAX_VALUE));
    const all = new Map([...known, ...older].map((job) => [job.id, job]));
    const ended = [...all.values()].filter((job) => !UNFINISHED_STATES.includes(job.state) && matches(job, query));
    return [
      h('h1.unseen', null, 'Jobs'),
      needingAttention.length || shared.mesh?.pending.length
        ? h(
            'section',
            { key: 'wanting' },
            h('h2', null, 'Needs attention'),
            shared.mesh?.pending.map((request) =>
              h(
                'a.row.want',
                { key: request.id, href: '#/devices' },
                stateIcon('held'),
                h('span.name', null, request.name),
                h('span.what', null, `wants to join; it shows “${request.words}”`),
              ),
            ),
            needingAttention.map(attentionRow),
          )
        : null,
      h(
        'section',
        { key: 'running' },
        h('h2', null, 'Running'),
        running.length ? running.map((job) => runningRow(job, redraw)) : h('p.quiet', null, 'No jobs running.'),
      ),
      held.length ? h('section', { key: 'held' }, h('h2', null, 'Waiting'), held.map(waitingRow)) : null,
      scheduled.length
        ? h('section', { key: 'scheduled' }, h('h2', null, 'Scheduled'), scheduled.map(waitingRow))
        : null,
      h(
        'section',
        { key: 'ended' },
        h(
          'div.heading',
          null,
          h('h2', null, 'Ended'),
          h('input', {
            type: 'search',
            value: query,
            placeholder: 'Title, person, file, device or id',
            'aria-label': 'Search ended jobs',
            oninput: onSearch,
          }),
        ),
        ended.length ? headerRow() : null,
        daySections(ended),
        listFooter(ended, known),
      ),
    ];
  }

  return { stop, draw: renderPage };
}

const emptyState = () =>
  h(
    'section.empty',
    null,
    h('h1', null, 'No job has run yet'),
    h('p', null, h('a.steers', { href: '#/start' }, 'Choose a scene or script')),
    h('pre.owns', null, 'meshwit examples film\nmeshwit run film.wit\nmeshwit render shot.blend'),
  );

/** True if a job awaits a decision, or failed recently and no later run has superseded it. */
function needsAttention(job, all) {
  if (['held', 'interrupted'].includes(job.state) || isOverdue(job) || hasDeliveryFailed(job)) return true;
  if (job.overdue) return true;
  const isRecent = now() - job.started - job.elapsed_s < RECENT_FAILURE_S;
  const isSuperseded = () =>
    all.some((other) => other.started > job.started && isSameWork(other, job) && !hasFailures(other));
  return hasFailures(job) && isRecent && !wasSeen(job.id) && !isSuperseded();
}

const isSameWork = (a, b) => a.name === b.name && a.file === b.file && (hasOwnScript(a) || a.title === b.title);
const hasDeliveryFailed = (job) => job.undelivered && job.note.startsWith('not delivered');

const matches = (job, query) =>
  !query ||
  [job.name, job.title, job.owner, job.file, job.leader, job.id, job.state, ...Object.keys(job.peers)].some((text) =>
    text.toLowerCase().includes(query.toLowerCase()),
  );

/** The file name, with the full path as a tooltip. */
function fileName(job) {
  const path = fileOf(job);
  const name = path.split(/[\\/]/).pop();
  return h('span.file', { title: path }, [path, name].includes(job.title) ? '' : name);
}

const owner = (job) => h('span.quiet', null, job.owner ? ` ${job.owner}` : '');
const succeeded = (job) => Math.max(0, job.done - job.failed);
const hasFailures = (job) => job.state === 'failed' || (job.state === 'completed' && job.failed > 0);

/** The errors of failed jobs, each fetched once. */
const causes = new Map();

function cause(job) {
  const key = `${job.id} ${Math.round(job.elapsed_s)}`;
  if (!causes.has(key)) {
    causes.set(key, '');
    callApi(`jobs/${encodeURIComponent(job.id)}/results`).then(
      ({ error }) => causes.set(key, error && `: ${reword(job, error)}`),
      () => {},
    );
  }
  return causes.get(key);
}

const ATTENTION_REASONS = {
  completed: (job) =>
    `${formatNumber(succeeded(job))} of ${formatNumber(job.total)} done, ${formatNumber(job.failed)} failed`,
  failed: (job) => `failed at ${formatTime(job.started + job.elapsed_s)}${cause(job)}`,
  held: (job) => job.held_question || 'waiting for a decision',
  interrupted: (job) =>
    job.program ? job.note || 'its command was interrupted' : 'has no leader; can be resumed on this device',
  scheduled: waitingText,
};

const attentionRow = (job) =>
  h(
    'a.row.want',
    { key: job.id, href: jobAddress(job) },
    stateIcon(hasFailures(job) ? 'failed' : job.state),
    h('span.name', null, titleOf(job)),
    h('span.what', null, hasDeliveryFailed(job) ? job.note : job.overdue || ATTENTION_REASONS[job.state](job)),
    fileName(job),
  );

const waitingRow = (job) =>
  h(
    'a.running.plain',
    { key: job.id, href: jobAddress(job) },
    h(
      'span.about',
      null,
      h(
        'span.title',
        null,
        h('b', null, titleOf(job)),
        owner(job),
        fileName(job),
        isOverdue(job) && stateBadge('overdue'),
      ),
      h('span.line', null, ATTENTION_REASONS[job.state](job)),
      h('span.line.quiet', null, job.note),
    ),
  );

function runningRow(job, redraw) {
  const source = job.picture?.media_type.startsWith('image/')
    ? fileAddress(job.picture, 'latest', redraw, { preview: true })
    : '';
  return h(
    job.picture ? 'a.running' : 'a.running.plain',
    { key: `${job.id}${Boolean(job.picture)}`, href: jobAddress(job) },
    job.picture
      ? h('span.picture', null, source ? h('img', { src: source, alt: 'the latest result' }) : stateIcon(job.state))
      : null,
    h(
      'span.about',
      null,
      h(
        'span.title',
        null,
        h('b', null, titleOf(job)),
        owner(job),
        fileName(job),
        job.state === 'running' ? null : stateBadge(job.state),
      ),
      waitingText(job) ? h('span.line', null, waitingText(job)) : null,
      progressBar(job, job.state === 'running', nounOf(job)),
      h(
        'span.quiet',
        null,
        [
          `started ${formatDuration(job.elapsed_s)} ago`,
          job.leader && `led by ${job.leader}`,
          formatItemsByDevice(job.peers, nounOf(job)),
          job.note,
        ]
          .filter(Boolean)
          .join(' · '),
      ),
    ),
  );
}

const headerRow = () =>
  h(
    'div.row.heads',
    { key: 'heads', 'aria-hidden': 'true' },
    ['Started', 'State', 'Job and owner', 'File'].map((header) => h('span', null, header)),
    h('span.count', null, 'Items'),
    h('span.took', null, 'Time'),
  );

function daySections(ended) {
  const sorted = ended.sort((a, b) => b.started - a.started).slice(0, ROWS_MAX);
  const byDay = new Map();
  for (const job of sorted) byDay.set(formatDay(job.started), [...(byDay.get(formatDay(job.started)) ?? []), job]);
  return [...byDay].map(([title, jobsOfDay]) =>
    h(
      'div.day',
      { key: title },
      h('h3', null, title),
      jobsOfDay.map((job) =>
        h(
          'a.row',
          { key: job.id, href: jobAddress(job) },
          h('time', null, formatTime(job.started)),
          stateBadge(job.state),
          h(
            'span.name',
            null,
            titleOf(job),
            owner(job),
            job.failed ? h('span.note', null, ` ${formatNumber(job.failed)} failed`) : null,
            job.undelivered
              ? h('span.quiet', { title: deliveryText(job) }, job.is_arriving ? ' · arriving' : ' · undelivered')
              : null,
          ),
          fileName(job),
          h(
            'span.count',
            null,
            job.total
              ? (succeeded(job) < job.total ? `${formatNumber(succeeded(job))} of ` : '') + formatNumber(job.total)
              : '',
          ),
          h('span.took', null, formatDuration(job.elapsed_s)),
        ),
      ),
    ),
  );
}

function listFooter(ended, known) {
  const unlisted = Math.max(0, ...known.map((job) => job.older)) + Math.max(0, ended.length - ROWS_MAX);
  if (unlisted)
    return h(
      'p.quiet',
      null,
      `and ${formatCount(unlisted, 'job')} that ended earlier; search finds them by name or id`,
    );
  return ended.length ? null : h('p.quiet', null, query ? 'No matches.' : 'No jobs have ended yet.');
}
