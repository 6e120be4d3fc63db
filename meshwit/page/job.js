// The job view: status, actions, failures by cause, results, output and script.

import { h } from './elements.js';
import { borrowed } from './exchange.js';
import { save } from './export.js';
import { byFrame, frameLabels } from './frames.js';
import { items } from './items.js';
import { JobStory } from './job_story.js';
import { capitalized, fileOf, hasOwnScript, nounOf, numberOf, worded } from './kinds.js';
import { output } from './output.js';
import {
  button,
  deliveryText,
  doers,
  isOverdue,
  progress,
  seen,
  state,
  steer,
  tell,
  titleOf,
  waitingText,
} from './parts.js';
import { ask, every, follow, may } from './peer.js';
import { sheet, values } from './results.js';
import { shares } from './shares.js';
import { fill } from './start.js';
import { timeline } from './timeline.js';
import { clock, count, day, duration, ending, listSome, now, number } from './texts.js';

/** States in which a job has an outcome. An interrupted job has none yet. */
const LIVES = ['running', 'paused'];
const ENDS = ['completed', 'failed', 'cancelled', 'held'];

export function job(redraw, shared, id, place) {
  const linked = { place: Number(place) };
  const attempts = new Map();
  let labels = null;
  const names = {
    hasOwnScript: () => hasOwnScript(view),
    hasTimeline: () =>
      view !== null &&
      !view.program &&
      (LIVES.includes(view.state) || (ENDS.includes(view.state) && view.elapsed_s > 0)),
    noun: () => nounOf(view),
    number: (index) => numberOf(view, labels, index),
    item: (index) => `${nounOf(view)} ${names.number(index)}`,
    activity: (name) => (hasOwnScript(view) ? name : ''),
    line: (line) => (line && hasOwnScript(view) ? `line ${line}` : ''),
    worded: (text) => worded(view, text),
  };
  let story = new JobStory(names);
  let view = null;
  let isMissing = false;
  let script = null;
  let results = null;
  let why = null;
  let stopEvents = () => {};
  let isFollowed = false;
  const began = () => (LIVES.includes(view.state) ? now() - view.elapsed_s : view.started);
  const printed = output(redraw, id, names);
  const listed = items(redraw, id, () => view);
  const lanes = timeline(
    redraw,
    id,
    began,
    () => view !== null && ENDS.includes(view.state) && view.elapsed_s,
    attempts,
    names,
  );

  const look = async () => {
    const found = await ask('find', { like: id });
    const before = view;
    view = found.find((each) => each.id === id) ?? view;
    const hasChanged = () =>
      before.state !== view.state || before.failed !== view.failed || Math.abs(before.elapsed_s - view.elapsed_s) > 0.2;
    if (before && ENDS.includes(before.state) && hasChanged()) forget();
    isMissing = view === null;
    redraw();
    if (!view) return;
    const isToFollow = () => !isFollowed && view.state !== 'scheduled';
    if (isToFollow() && view.kind !== 'render') listen();
    if (view.state === 'failed' || (view.state === 'completed' && view.failed)) seen(id);
    if (LIVES.includes(view.state)) script ??= await ask(`jobs/${encodeURIComponent(id)}/script`);
    else if (results === null && ENDS.includes(view.state)) {
      results = await ask(`jobs/${encodeURIComponent(id)}/results`);
      script = results.script;
    }
    labels ??= frameLabels(script);
    if (isToFollow()) listen(); // the events of a render need the numbers of its frames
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
    story = new JobStory(names);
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
      log: story.logs.get(item) ?? logs.get(item),
      again: ENDS.includes(view.state)
        ? act(labels ? 'Render again' : 'Compute again', 'resume', { items: [item] })
        : null,
    });
    const unverified = results ? 0 : step?.unverified;
    return { ...grid, total, linked, unverified, ...(labels ? byFrame(labels, grid.files, about) : { about }) };
  }

  function repeat() {
    const beside = /^([\\/]|\w:)/.test(script.filename) ? script.filename.replace(/[\\/][^\\/]*$/, '') : '';
    fill({ ...script, folder: script.folder || beside });
    location.hash = '#/start';
  }

  function actions() {
    const again = labels
      ? act('Render all again', 'resume', { items: labels.map((_, item) => item) })
      : hasOwnScript(view) && script?.text && !('frameLabels' in script.parameters)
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
    if (view.program && !LIVES.includes(view.state)) return [keep];
    switch (view.state) {
      case 'running':
        return [notify, title, act('Pause', 'pause'), cancel];
      case 'scheduled':
        return [title, act('Start now', 'resume'), cancel];
      case 'cancelled':
        return [act('Continue', 'resume', {}, { kind: 'strong' }), again, keep];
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
        return [view.failed ? act('Retry failed', 'resume', {}, { kind: 'strong' }) : null, again, keep];
    }
  }

  /** Adds the seconds since the step last reported progress. */
  const asOfNow = (step) => step && { ...step, passed: Math.max(0, view.elapsed_s - step.at) };

  function sentence() {
    if (waitingText(view)) return `${waitingText(view)}.`;
    const earlier = view.done - Object.values(view.peers).reduce((sum, each) => sum + each, 0);
    const by = doers(
      earlier > (story.idle ? 0 : view.failed) && !view.program
        ? { ...view.peers, 'before resuming': earlier }
        : view.peers,
      nounOf(view),
    );
    const took = duration(view.elapsed_s - story.idle);
    const skipped = hasOwnScript(view) ? ` and ${view.failed === 1 ? 'was' : 'were'} skipped` : '';
    const end = view.started + view.elapsed_s;
    switch (view.state) {
      case 'running': {
        if (story.wait?.until > view.elapsed_s)
          return `Waiting until ${clock(view.started + story.wait.until)}${story.wait.text ? `: ${story.wait.text}` : '.'}`;
        const step = asOfNow(story.running);
        if (!step) return `Running for ${took}, led by ${view.leader}.`;
        const when = ending(step);
        const held = step.unverified ? `, ${number(step.unverified)} awaiting verification` : '';
        if (!hasOwnScript(view))
          return `${number(step.done)} of ${count(step.total, nounOf(view))}${held}${when ? `; ${when}` : ''}.`;
        const done = `${number(step.done)} of ${number(step.total)} done${held}`;
        return `${step.activity || 'Running'}: ${done}${when ? `; ${when}` : ''}.`;
      }
      case 'paused':
        return 'Paused. Running tasks will finish.';
      case 'completed':
        return `Completed in ${took}, ${day(end).toLowerCase() === 'today' ? 'today' : day(end)} at ${clock(end)}${by ? ` (${by})` : ''}${view.failed ? `; ${count(view.failed, nounOf(view))} failed${skipped}` : ''}.`;
      case 'failed':
        return `Failed after ${took}${results?.error ? `: ${worded(view, results.error)}` : ''}${names.line(results?.line) ? ` (line ${results.line})` : ''}`;
      case 'held':
        return `Held: ${worded(view, view.held_question) || 'waiting for a decision'}`;
      case 'interrupted':
        if (view.program) return 'Interrupted: the command or program that started it has stopped.';
        return 'Interrupted: the job has no leader. It resumes automatically once enough devices are back.';
      default:
        return `${view.state[0].toUpperCase()}${view.state.slice(1)} after ${took}.`;
    }
  }

  function notes() {
    const mayRetry = view.program && view.kind === 'each' && view.failed && !LIVES.includes(view.state);
    const retry = `To retry the failed runs, run “meshwit resume ${id}” on ${view.submitter}`;
    return [deliveryText(view), view.note, mayRetry && !view.note && retry].filter(Boolean);
  }

  /** The results to show. The variables of a generated script are not the user's, except for a render's files. */
  function shownResults() {
    if (hasOwnScript(view)) return results;
    const files = view.kind === 'render' ? results.results.filter((each) => each.files.length) : [];
    return {
      ...results,
      results: files.map((each) => ({ ...each, text: '' })),
      trace: view.program ? [] : results.trace,
    };
  }

  const stepTitle = (step) => names.activity(step.activity) || `Step ${step.number}`;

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
          h('h1', null, titleOf(view), ' ', state(isOverdue(view) ? 'overdue' : view.state)),
          h('p.lead', null, sentence()),
          notes().map((text) => h('p', null, `${capitalized(text)}.`)),
          h(
            'p.quiet',
            null,
            [
              fileOf(view),
              view.owner && `owner: ${view.owner}`,
              view.priority && `priority ${view.priority}`,
              isLive && refusal(),
              `${view.state === 'scheduled' ? 'submitted' : 'started'} ${day(view.started).toLowerCase()} at ${clock(view.started)}`,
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
                story.steps.size > 1 ? h('h3', null, stepTitle(step)) : null,
                progress(asOfNow(step), story.steps.size > 1 && view.state === 'running', nounOf(view)),
              ),
            )
        : null,
      isResolved() ? null : failures(),
      borrowed(story.lenders),
      leftOut(),
      view.kind === 'render' && isResolved() ? null : listed.draw(),
      results
        ? values(shownResults(), redraw, described)
        : [...story.steps.values()]
            .filter((step) => (step.files.size || labels) && (hasOwnScript(view) || view.kind === 'render'))
            .map((step) =>
              sheet(
                described({ key: `files${step.number}`, title: stepTitle(step), total: step.total, files: step.files }),
                redraw,
              ),
            ),
      lanes.draw(),
      shares(story.planned, view.peers),
      story.lines.length ? printed.draw(story, view.started) : null,
      isResolved() ? failures() : null,
      may('steer') || view.state === 'scheduled' || (view.program && !isLive) ? null : reasons(),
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
              ` ${count(cause.count, labels ? 'frame' : nounOf(view))}: ${shortList([...cause.items].map(names.number))} ${cause.devices.size ? ` · on ${listSome([...cause.devices])}` : ''}${cause.retried ? ` · ${number(cause.retried)} retried` : ''}`,
            ),
          ),
          cause.text ? h('pre', null, cause.text) : null,
          ['failed', 'completed'].includes(view.state) && cause.skipped.size && !isResolved() && !view.program
            ? h('p.actions', null, act(`Retry these ${nounOf(view)}s`, 'resume', { items: [...cause.skipped] }))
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
            [...new Set(story.leftOut.values())].map((reason) => {
              const names = [...story.leftOut.keys()].filter((name) => story.leftOut.get(name) === reason);
              return h('li', null, h('b', null, listSome(names)), `${names.length > 1 ? ': each' : ''} ${reason}`);
            }),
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
        h('pre', null, worded(view, why?.join('\n') ?? '…')),
      ),
    );

  function scriptText(isLive) {
    if (!script || !hasOwnScript(view)) return null;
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
      listed.stop();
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
