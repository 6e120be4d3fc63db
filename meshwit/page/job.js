// The job view: status, actions, failures by cause, results, output and script.

import { h } from './elements.js';
import { borrowed } from './exchange.js';
import { save } from './export.js';
import { byFrame, frameLabels } from './frames.js';
import { JobStory } from './job_story.js';
import { output } from './output.js';
import { button, doers, progress, seen, state, steer, tell, titleOf, waitingText } from './parts.js';
import { ask, every, follow, may } from './peer.js';
import { sheet, values } from './results.js';
import { shares } from './shares.js';
import { fill } from './start.js';
import { timeline } from './timeline.js';
import { clock, count, day, duration, ending, now, number } from './texts.js';

/** States in which a job has an outcome. An interrupted job has none yet. */
const LIVES = ['running', 'paused'];
const ENDS = ['completed', 'failed', 'cancelled', 'held'];

export function job(redraw, shared, id, place) {
  const linked = { place: Number(place) };
  const attempts = new Map();
  let labels = null;
  let story = new JobStory();
  let view = null;
  let isMissing = false;
  let script = null;
  let results = null;
  let why = null;
  let stopEvents = () => {};
  let isFollowed = false;
  const began = () => (LIVES.includes(view.state) ? now() - view.elapsed_s : view.started);
  const printed = output(redraw, id);
  const lanes = timeline(redraw, id, began, () => view !== null && ENDS.includes(view.state), attempts);

  const look = async () => {
    const found = await ask('find', { like: id });
    const before = view;
    view = found.find((each) => each.id === id) ?? view;
    if (before && ENDS.includes(before.state) && Math.abs(before.elapsed_s - view.elapsed_s) > 0.2) forget();
    isMissing = view === null;
    redraw();
    if (!view) return;
    if (!isFollowed && view.state !== 'scheduled') listen();
    if (view.state === 'failed' || (view.state === 'completed' && view.failed)) seen(id);
    if (LIVES.includes(view.state)) script ??= await ask(`jobs/${encodeURIComponent(id)}/script`);
    else if (results === null && ENDS.includes(view.state)) {
      results = await ask(`jobs/${encodeURIComponent(id)}/results`);
      script = results.script;
    }
    labels ??= frameLabels(script);
    redraw();
  };
  const stopLooking = every(1500, look);

  function listen() {
    isFollowed = true;
    stopEvents = follow(`jobs/${encodeURIComponent(id)}/events`, {
      onEvent: (event) => {
        story.tell(event);
        redraw();
      },
      onEnd: () => redraw(),
      onConnection: redraw,
    });
  }

  /** Resets the view after an ended job was resumed. */
  function forget() {
    results = null;
    story = new JobStory();
    isFollowed = false;
    stopEvents();
  }

  function again() {
    forget();
    return look();
  }

  const act = (title, deed, body, options = {}) =>
    button(title, () => steer(id, deed, body).then(again), { redraw, refusal: refusal(), ...options });

  const refusal = () => (view.may_steer ? null : `Only ${view.owner} or an admin can control this job.`);

  function rename() {
    const title = prompt('Title', titleOf(view));
    return title === null ? null : steer(id, 'edit', { title }).then(look);
  }

  /** Adds the facts of each item to a grid, if it has the items of the job's only step. */
  function described(grid) {
    const [step] = story.steps.values();
    const total = grid.title.endsWith('(unfinished)')
      ? Math.max(grid.total, story.running?.total ?? view.total)
      : grid.total;
    if (story.steps.size > 1 || !(labels || step?.total === total)) return { ...grid, total, linked };
    const logs = new Map();
    for (const { item, text } of story.lines) logs.set(item, `${logs.get(item) ?? ''}${text}\n`);
    const about = (item) => ({
      ...attempts.get(`${step?.activity} ${item}`),
      log: logs.get(item),
      again: ENDS.includes(view.state)
        ? act(labels ? 'Render again' : 'Compute again', 'resume', { items: [item] })
        : null,
    });
    return { ...grid, total, linked, ...(labels ? byFrame(labels, grid.files, about) : { about }) };
  }

  function repeat() {
    const beside = /^([\\/]|\w:)/.test(script.filename) ? script.filename.replace(/[\\/][^\\/]*$/, '') : '';
    fill({ ...script, folder: script.folder || beside });
    location.hash = '#/start';
  }

  function actions() {
    const again = labels
      ? act('Render all again', 'resume', { items: labels.map((_, item) => item) })
      : script?.text && !('frameLabels' in script.parameters)
        ? button('Run again', repeat)
        : null;
    const title = button('Rename', rename, { redraw, refusal: refusal() });
    const cancel = act(
      'Cancel',
      'cancel',
      {},
      {
        question: `Cancel ${titleOf(view)}? Running tasks stop immediately; finished results are kept.`,
        answers: ['Keep running', 'Cancel job'],
      },
    );
    const keep = button('Export report', () => save(`${view.name} ${id}`), { steers: false });
    const notify = button('Notify me', () => notifyAtEnd(view), { steers: false });
    switch (view.state) {
      case 'running':
        return [notify, title, act('Pause', 'pause'), cancel];
      case 'scheduled':
        return [title, act('Start now', 'resume'), cancel];
      case 'cancelled':
        return [view.program ? null : act('Continue', 'resume', {}, { kind: 'strong' }), again, keep];
      case 'paused':
        return [act('Resume', 'resume', {}, { kind: 'strong' }), cancel];
      case 'held':
        return view.to_decide
          ? [act('Retry item', 'resume', { again: true }), act('Mark as failed', 'resume', { again: false }), cancel]
          : [act('Resume', 'resume', {}, { kind: 'strong' }), cancel];
      case 'interrupted':
        return [act('Resume on this device', 'resume', {}, { kind: 'strong' }), cancel];
      case 'failed':
        return [act('Retry failed', 'resume', {}, { kind: 'strong' }), again, keep];
      default:
        return [
          view.failed && !view.program ? act('Retry failed', 'resume', {}, { kind: 'strong' }) : null,
          again,
          keep,
        ];
    }
  }

  /** Adds the seconds since the step last reported progress. */
  const asOfNow = (step) => step && { ...step, passed: Math.max(0, view.elapsed_s - step.at) };

  function sentence() {
    if (waitingText(view)) return `${waitingText(view)}.`;
    const earlier = view.done - Object.values(view.peers).reduce((sum, each) => sum + each, 0);
    const by = doers(story.idle && earlier > 0 ? { ...view.peers, 'before resuming': earlier } : view.peers);
    const took = duration(view.elapsed_s - story.idle);
    const end = view.started + view.elapsed_s;
    switch (view.state) {
      case 'running': {
        if (story.wait?.until > view.elapsed_s)
          return `Waiting until ${clock(view.started + story.wait.until)}${story.wait.text ? `: ${story.wait.text}` : '.'}`;
        const step = asOfNow(story.running);
        if (!step) return `Running for ${took}, led by ${view.leader}.`;
        const when = ending(step);
        const held = step.unverified ? `, ${number(step.unverified)} awaiting verification` : '';
        const done = `${number(step.done)} of ${number(step.total)} done${held}`;
        return `${step.activity || 'Running'}: ${done}${when ? `; ${when}` : ''}.`;
      }
      case 'paused':
        return 'Paused. Running tasks will finish.';
      case 'completed':
        return `Completed in ${took}, ${day(end).toLowerCase() === 'today' ? 'today' : day(end)} at ${clock(end)}${by ? ` (${by})` : ''}${view.failed ? `; ${count(view.failed, 'item')} failed and ${view.failed === 1 ? 'was' : 'were'} skipped` : ''}.`;
      case 'failed':
        return `Failed after ${took}${results?.error ? `: ${results.error}` : ''}${results?.line ? ` (line ${results.line})` : ''}`;
      case 'held':
        return `Held: ${view.held_question || 'waiting for a decision'}`;
      case 'interrupted':
        return 'Interrupted: the job has no leader. It resumes automatically once enough devices are back.';
      default:
        return `${view.state[0].toUpperCase()}${view.state.slice(1)} after ${took}.`;
    }
  }

  function page() {
    if (isMissing)
      return h(
        'section.empty',
        null,
        h('h1', null, 'Job not found on any online device'),
        h('p', null, h('a', { href: '#/jobs' }, 'All jobs')),
      );
    if (!view) return h('p.empty', null, 'Loading…');
    const isLive = LIVES.includes(view.state);
    return [
      h(
        'div.heading.job',
        { key: 'heading' },
        h(
          'div',
          null,
          h('h1', null, titleOf(view), ' ', state(view.state)),
          h('p.lead', null, sentence()),
          h(
            'p.quiet',
            null,
            [
              view.file,
              view.owner && `owner: ${view.owner}`,
              view.priority && `priority ${view.priority}`,
              isLive && refusal(),
              `started ${day(view.started).toLowerCase()} at ${clock(view.started)}`,
              view.submitter && `on ${view.submitter}`,
              isLive && `led by ${view.leader}`,
              `id ${view.id}`,
            ]
              .filter(Boolean)
              .join(' · '),
          ),
        ),
        h('p.actions', null, actions()),
      ),
      isLive
        ? [...story.steps.values()]
            .filter((step) => step.done < step.total || story.steps.size === 1)
            .map((step) =>
              h(
                'div.step',
                { key: `step${step.number}` },
                story.steps.size > 1 ? h('h3', null, step.activity) : null,
                progress(asOfNow(step), story.steps.size > 1 && view.state === 'running'),
              ),
            )
        : null,
      isResolved() ? null : failures(),
      borrowed(story.lenders),
      leftOut(),
      results
        ? values(results, redraw, described)
        : [...story.steps.values()]
            .filter((step) => step.files.size || labels)
            .map((step) =>
              sheet(
                described({ key: `files${step.number}`, title: step.activity, total: step.total, files: step.files }),
                redraw,
              ),
            ),
      lanes.draw(),
      shares(story.planned, view.peers),
      story.lines.length ? printed.draw(story, view.started) : null,
      isResolved() ? failures() : null,
      may('steer') ? null : reasons(),
      scriptText(isLive),
    ];
  }

  const isResolved = () => view.state === 'completed' && !view.failed;

  function failures() {
    if (!story.causes.size) return null;
    return h(
      'section',
      { key: 'failures' },
      h('h2', null, isResolved() ? 'Resolved failures' : 'Failures by cause'),
      [...story.causes.values()].map((cause) =>
        h(
          'details.cause',
          { key: cause.key },
          h(
            'summary',
            null,
            h('b', null, cause.message),
            h(
              'span.quiet',
              null,
              ` ${count(cause.count, labels ? 'frame' : 'item')}: ${shortList([...cause.items].map((item) => labels?.[item]?.[0] ?? item))} ${cause.devices.size ? ` · on ${[...cause.devices].join(', ')}` : ''}${cause.retried ? ` · ${number(cause.retried)} retried` : ''}`,
            ),
          ),
          cause.text ? h('pre', null, cause.text) : null,
          ['failed', 'completed'].includes(view.state) && cause.skipped.size && !isResolved()
            ? h('p.actions', null, act('Retry these items', 'resume', { items: [...cause.skipped] }))
            : null,
        ),
      ),
    );
  }

  const leftOut = () =>
    story.leftOut.size
      ? h(
          'section',
          { key: 'left-out' },
          h('h2', null, 'Excluded devices'),
          h(
            'ul',
            null,
            [...story.leftOut].map(([name, reason]) => h('li', null, h('b', null, name), ` ${reason}`)),
          ),
        )
      : null;

  const reasons = () =>
    h(
      'section',
      { key: 'why' },
      h(
        'details',
        {
          ontoggle: async (event) => {
            if (event.target.open) why = await ask('explain', { job: id }).catch((reason) => [reason.message]);
            redraw();
          },
        },
        h('summary', null, 'Scheduling details'),
        h('pre', null, why?.join('\n') ?? '…'),
      ),
    );

  function scriptText(isLive) {
    if (!script) return null;
    return h(
      'section',
      { key: 'script' },
      h(
        'details',
        null,
        h('summary', null, 'Script'),
        h(
          'ol.script',
          null,
          script.text
            .split('\n')
            .map((line, place) =>
              h('li', { 'aria-current': isLive && story.line === place + 1 ? 'step' : null }, line || ' '),
            ),
        ),
      ),
    );
  }

  return {
    draw: page,
    stop: () => {
      stopLooking();
      stopEvents();
      printed.stop();
      lanes.stop();
    },
  };
}

/** Watches a job for as long as this tab is open, also when it is hidden or shows another view. */
async function notifyAtEnd(view) {
  const isAllowed = (await window.Notification?.requestPermission()) === 'granted';
  const stop = every(5000, async () => {
    const found = (await ask('find', { like: view.id })).find((each) => each.id === view.id);
    if (!ENDS.includes(found?.state)) return;
    stop();
    document.title = `${titleOf(view)}: ${found.state}`;
    tell(document.title);
    if (isAllowed) new Notification(document.title);
  });
  return `Keep this tab open. ${isAllowed ? 'The browser will notify you' : 'Its title will show'} when the job ends.`;
}

function shortList(items) {
  const sorted = [...items].sort((a, b) => a - b);
  return sorted.slice(0, 12).join(', ') + (sorted.length > 12 ? ', …' : '');
}
