// The Jobs view: jobs that need attention, running jobs, and a searchable history by day.

import { h } from './elements.js';
import { fileOf, hasOwnScript, nounOf, worded } from './kinds.js';
import {
  deliveryText,
  doers,
  isOverdue,
  jobAddress,
  progress,
  shape,
  state,
  titleOf,
  waitingText,
  wasSeen,
} from './parts.js';
import { ask, every, fileAddress } from './peer.js';
import { clock, count, day, duration, now, number } from './texts.js';

const RUNS = ['running', 'paused', 'scheduled'];
const FAILED_LATELY_S = 24 * 3600;
const SHOWN = 200;
/** The search query, kept when switching views. */
let words = '';

export function jobs(redraw, shared) {
  let known = null;
  let older = [];
  let search = 0;

  const stop = every(1000, async () => {
    known = await ask('jobs');
    redraw();
  });

  function find(event) {
    words = event.target.value.trim();
    older = [];
    clearTimeout(search);
    if (words) {
      search = setTimeout(async () => {
        older = await ask('find', { like: words });
        redraw();
      }, 250);
    }
    redraw();
  }

  function page() {
    if (known === null) return h('p.empty', null, 'Loading…');
    if (!known.length && !shared.mesh?.pending.length) return nothing();
    const wanting = known.filter((each) => needsSomebody(each, known));
    const running = known.filter((each) => RUNS.includes(each.state) && each.state !== 'scheduled');
    const scheduled = known.filter((each) => each.state === 'scheduled');
    scheduled.sort((a, b) => (a.starts_at ?? Number.MAX_VALUE) - (b.starts_at ?? Number.MAX_VALUE));
    const all = new Map([...known, ...older].map((each) => [each.id, each]));
    const ended = [...all.values()].filter((each) => !RUNS.includes(each.state) && matches(each, words));
    return [
      h('h1.unseen', null, 'Jobs'),
      wanting.length || shared.mesh?.pending.length
        ? h(
            'section',
            { key: 'wanting' },
            h('h2', null, 'Needs attention'),
            shared.mesh?.pending.map((each) =>
              h(
                'a.row.want',
                { key: each.id, href: '#/devices' },
                shape('held'),
                h('span.name', null, each.name),
                h('span.what', null, `wants to join; it shows “${each.words}”`),
              ),
            ),
            wanting.map(wantingRow),
          )
        : null,
      h(
        'section',
        { key: 'running' },
        h('h2', null, 'Running'),
        running.length ? running.map((each) => runningRow(each, redraw)) : h('p.quiet', null, 'No jobs running.'),
      ),
      scheduled.length
        ? h('section', { key: 'scheduled' }, h('h2', null, 'Scheduled'), scheduled.map(scheduledRow))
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
            value: words,
            placeholder: 'Title, person, file, device or id',
            'aria-label': 'Search ended jobs',
            oninput: find,
          }),
        ),
        ended.length ? heads() : null,
        days(ended),
        more(ended, known),
      ),
    ];
  }

  return { stop, draw: page };
}

const nothing = () =>
  h(
    'section.empty',
    null,
    h('h1', null, 'No job has run yet'),
    h('p', null, h('a.steers', { href: '#/start' }, 'Choose a scene or script')),
    h('pre.owns', null, 'meshwit examples film\nmeshwit run film.wit\nmeshwit render shot.blend'),
  );

/** True if a job awaits a decision, or failed recently and no later run has superseded it. */
function needsSomebody(job, all) {
  if (['held', 'interrupted'].includes(job.state) || isOverdue(job) || cannotArrive(job)) return true;
  const isLate = now() - job.started - job.elapsed_s < FAILED_LATELY_S;
  const isRepaired = () =>
    all.some((each) => each.started > job.started && isSameWork(each, job) && !hasFailures(each));
  return hasFailures(job) && isLate && !wasSeen(job.id) && !isRepaired();
}

const isSameWork = (a, b) => a.name === b.name && a.file === b.file && (hasOwnScript(a) || a.title === b.title);
const cannotArrive = (job) => job.undelivered && job.note.startsWith('not delivered');

const matches = (job, words) =>
  !words ||
  [job.name, job.title, job.owner, job.file, job.leader, job.id, job.state, ...Object.keys(job.peers)].some((text) =>
    text.toLowerCase().includes(words.toLowerCase()),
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
    ask(`jobs/${encodeURIComponent(job.id)}/results`).then(
      ({ error }) => causes.set(key, error && `: ${worded(job, error)}`),
      () => {},
    );
  }
  return causes.get(key);
}

const WHY = {
  completed: (job) => `${number(succeeded(job))} of ${number(job.total)} done, ${number(job.failed)} failed`,
  failed: (job) => `failed at ${clock(job.started + job.elapsed_s)}${cause(job)}`,
  held: (job) => job.held_question || 'waiting for a decision',
  interrupted: (job) =>
    job.program ? job.note || 'its command was interrupted' : 'has no leader; can be resumed on this device',
  scheduled: waitingText,
};

const wantingRow = (job) =>
  h(
    'a.row.want',
    { key: job.id, href: jobAddress(job) },
    shape(hasFailures(job) ? 'failed' : job.state),
    h('span.name', null, titleOf(job)),
    h('span.what', null, cannotArrive(job) ? job.note : WHY[job.state](job)),
    fileName(job),
  );

const scheduledRow = (job) =>
  h(
    'a.running.plain',
    { key: job.id, href: jobAddress(job) },
    h(
      'span.about',
      null,
      h('span.title', null, h('b', null, titleOf(job)), owner(job), fileName(job), isOverdue(job) && state('overdue')),
      h('span.line', null, waitingText(job)),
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
      ? h('span.picture', null, source ? h('img', { src: source, alt: 'the latest result' }) : shape(job.state))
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
        job.state === 'running' ? null : state(job.state),
      ),
      waitingText(job) ? h('span.line', null, waitingText(job)) : null,
      progress(job, job.state === 'running', nounOf(job)),
      h(
        'span.quiet',
        null,
        [
          `started ${duration(job.elapsed_s)} ago`,
          job.leader && `led by ${job.leader}`,
          doers(job.peers, nounOf(job)),
          job.note,
        ]
          .filter(Boolean)
          .join(' · '),
      ),
    ),
  );
}

const heads = () =>
  h(
    'div.row.heads',
    { key: 'heads', 'aria-hidden': 'true' },
    ['Started', 'State', 'Job and owner', 'File'].map((each) => h('span', null, each)),
    h('span.count', null, 'Items'),
    h('span.took', null, 'Time'),
  );

function days(ended) {
  const sorted = ended.sort((a, b) => b.started - a.started).slice(0, SHOWN);
  const byDay = new Map();
  for (const each of sorted) byDay.set(day(each.started), [...(byDay.get(day(each.started)) ?? []), each]);
  return [...byDay].map(([title, some]) =>
    h(
      'div.day',
      { key: title },
      h('h3', null, title),
      some.map((job) =>
        h(
          'a.row',
          { key: job.id, href: jobAddress(job) },
          h('time', null, clock(job.started)),
          state(job.state),
          h(
            'span.name',
            null,
            titleOf(job),
            owner(job),
            job.failed ? h('span.note', null, ` ${number(job.failed)} failed`) : null,
            job.undelivered
              ? h('span.quiet', { title: deliveryText(job) }, job.is_arriving ? ' · arriving' : ' · undelivered')
              : null,
          ),
          fileName(job),
          h(
            'span.count',
            null,
            job.total ? (succeeded(job) < job.total ? `${number(succeeded(job))} of ` : '') + number(job.total) : '',
          ),
          h('span.took', null, duration(job.elapsed_s)),
        ),
      ),
    ),
  );
}

function more(ended, known) {
  const unlisted = Math.max(0, ...known.map((each) => each.older)) + Math.max(0, ended.length - SHOWN);
  if (unlisted)
    return h('p.quiet', null, `and ${count(unlisted, 'job')} that ended earlier; search finds them by name or id`);
  return ended.length ? null : h('p.quiet', null, words ? 'No matches.' : 'No jobs have ended yet.');
}
