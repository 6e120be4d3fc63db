// The Jobs view: jobs that need attention, running jobs, and a searchable history by day.

import { h } from './elements.js';
import { doers, progress, shape, state, wasSeen } from './parts.js';
import { ask, every, fileAddress } from './peer.js';
import { clock, count, day, duration, now, number } from './texts.js';

const RUNS = ['running', 'paused'];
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
    const running = known.filter((each) => RUNS.includes(each.state));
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
            placeholder: 'Name, file, device or id',
            'aria-label': 'Search ended jobs',
            oninput: find,
          }),
        ),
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
    h('p', null, 'Start one on any device of the mesh. It will appear here.'),
    h('pre', null, 'meshwit examples film\nmeshwit run film.wit\nmeshwit render shot.blend'),
  );

/** True if a job awaits a decision, or failed recently and no later run has superseded it. */
function needsSomebody(job, all) {
  if (['held', 'interrupted'].includes(job.state)) return true;
  const isLate = now() - job.started - job.elapsed_s < FAILED_LATELY_S;
  const isRepaired = () =>
    all.some(
      (each) =>
        each.started > job.started && each.name === job.name && each.file === job.file && each.state !== 'failed',
    );
  return job.state === 'failed' && isLate && !wasSeen(job.id) && !isRepaired();
}

const matches = (job, words) =>
  !words ||
  [job.name, job.file, job.leader, job.id, job.state, ...Object.keys(job.peers)].some((text) =>
    text.toLowerCase().includes(words.toLowerCase()),
  );

const address = (job) => `#/jobs/${encodeURIComponent(job.id)}`;

/** The file name, with the full path as a tooltip. */
const fileName = (job) => h('span.file', { title: job.file }, job.file.split(/[\\/]/).pop());

const WHY = {
  failed: (job) => `failed at ${clock(job.started + job.elapsed_s)}`,
  held: (job) => job.held_question || 'waiting for a decision',
  interrupted: () => 'has no leader; can be resumed on this device',
};

const wantingRow = (job) =>
  h(
    'a.row.want',
    { key: job.id, href: address(job) },
    shape(job.state),
    h('span.name', null, job.name),
    h('span.what', null, WHY[job.state](job)),
    fileName(job),
  );

function runningRow(job, redraw) {
  const source = job.picture?.media_type.startsWith('image/')
    ? fileAddress(job.picture, 'latest', redraw, { preview: true })
    : '';
  return h(
    job.picture ? 'a.running' : 'a.running.plain',
    { key: `${job.id}${Boolean(job.picture)}`, href: address(job) },
    job.picture
      ? h('span.picture', null, source ? h('img', { src: source, alt: 'the latest result' }) : shape(job.state))
      : null,
    h(
      'span.about',
      null,
      h('span.title', null, h('b', null, job.name), fileName(job), job.state === 'paused' ? state('paused') : null),
      progress(job, job.state === 'running'),
      h(
        'span.quiet',
        null,
        [`started ${duration(job.elapsed_s)} ago`, job.leader && `led by ${job.leader}`, doers(job.peers)]
          .filter(Boolean)
          .join(' · '),
      ),
    ),
  );
}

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
          { key: job.id, href: address(job) },
          h('time', null, clock(job.started)),
          state(job.state),
          h('span.name', null, job.name, job.failed ? h('span.note', null, ` ${number(job.failed)} skipped`) : null),
          fileName(job),
          h(
            'span.count',
            null,
            job.total ? (job.done < job.total ? `${number(job.done)}/` : '') + number(job.total) : '',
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
