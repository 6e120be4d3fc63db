// The job view: status, actions, failures by cause, results, output and script.

import { h } from './elements.js';
import { borrowedSection } from './exchange.js';
import { exportReport } from './export.js';
import { byFrame, frameLabels } from './frames.js';
import { itemsSection } from './items.js';
import { JobStory } from './job_story.js';
import { capitalize, fileOf, hasOwnScript, nounOf, numberOf, reword } from './kinds.js';
import { outputSection } from './output.js';
import { entriesOf } from './parameters.js';
import {
  button,
  deliveryText,
  formatItemsByDevice,
  isOverdue,
  markSeen,
  progressBar,
  requestJob,
  showNotification,
  stateBadge,
  titleOf,
  waitingText,
} from './parts.js';
import { callApi, follow, hasAccessLevel, poll } from './peer.js';
import { resultGrid, resultSections } from './results.js';
import { sharesSection } from './shares.js';
import { setDraft } from './start.js';
import { listRunning, timelineSection } from './timeline.js';
import {
  formatCount,
  formatDay,
  formatDuration,
  formatEstimate,
  formatNumber,
  formatTime,
  listSome,
  now,
} from './texts.js';
import { listWritten, writtenSection } from './written.js';

/** States in which a job has an outcome. An interrupted job has none yet. */
const ACTIVE_STATES = ['running', 'paused'];
const ENDED_STATES = ['completed', 'failed', 'cancelled', 'held'];

export function jobView(redraw, shared, id, place) {
  const linked = { place: Number(place) };
  const attempts = new Map();
  let labels = null;
  const names = {
    hasOwnScript: () => hasOwnScript(view),
    hasTimeline: () =>
      view !== null &&
      (!view.program || view.has_timeline) &&
      (ACTIVE_STATES.includes(view.state) || (ENDED_STATES.includes(view.state) && view.elapsed_s > 0)),
    noun: () => nounOf(view),
    runningItems: () => (ACTIVE_STATES.includes(view.state) ? listRunning(id) : []),
    number: (index) => numberOf(view, labels, index),
    item: (index) => `${nounOf(view)} ${names.number(index)}`,
    activity: (name) => (hasOwnScript(view) ? name : ''),
    line: (line) => (line && hasOwnScript(view) ? `line ${line}` : ''),
    reword: (text) => reword(view, text),
  };
  let story = new JobStory(names);
  let view = null;
  let isMissing = false;
  let script = null;
  let results = null;
  let written = null;
  let explanation = null;
  let stopEvents = () => {};
  let isFollowed = false;
  const startTime = () => (ACTIVE_STATES.includes(view.state) ? now() - view.elapsed_s : view.started);
  const isOver = () => view !== null && ENDED_STATES.includes(view.state);
  const outputPanel = outputSection(redraw, id, names, isOver);
  const itemsPanel = itemsSection(redraw, id, () => view);
  const lanes = timelineSection(redraw, id, startTime, () => isOver() && view.elapsed_s, attempts, names);

  const refresh = async () => {
    const found = await callApi('find', { like: id });
    const before = view;
    view = found.find((job) => job.id === id) ?? view;
    const hasChanged = () =>
      before.state !== view.state || before.failed !== view.failed || Math.abs(before.elapsed_s - view.elapsed_s) > 0.2;
    if (before && ENDED_STATES.includes(before.state) && hasChanged()) reset();
    isMissing = view === null;
    redraw();
    if (!view) return;
    const shouldFollow = () => !isFollowed && view.state !== 'scheduled';
    if (shouldFollow() && view.kind !== 'render') listen();
    if (view.state === 'failed' || (view.state === 'completed' && view.failed)) markSeen(id);
    if (ACTIVE_STATES.includes(view.state)) script ??= await callApi(`jobs/${encodeURIComponent(id)}/script`);
    else if (results === null && ENDED_STATES.includes(view.state)) {
      if (hasOwnScript(view)) written ??= await listWritten(id);
      results = await callApi(`jobs/${encodeURIComponent(id)}/results`);
      script = results.script;
    }
    labels ??= frameLabels(script);
    if (shouldFollow()) listen(); // the events of a render need the numbers of its frames
    redraw();
  };
  const stopRefreshing = poll(1500, refresh);

  function listen() {
    isFollowed = true;
    stopEvents = follow(`jobs/${encodeURIComponent(id)}/events`, {
      onEvent: (event) => {
        story.apply(event);
        redraw();
      },
      isOver,
      onConnection: redraw,
    });
  }

  /** Resets the view after an ended job was resumed. */
  function reset() {
    results = written = null;
    story = new JobStory(names);
    isFollowed = false;
    stopEvents();
  }

  function again() {
    reset();
    return refresh();
  }

  const actionButton = (title, action, body, options = {}) =>
    button(title, () => requestJob(id, action, body).then(again), { redraw, refusal: refusal(), ...options });

  const refusal = () => (view.may_steer ? null : `Only ${view.owner} or an admin can control this job.`);

  function rename() {
    const title = prompt('Title', titleOf(view));
    return title === null ? null : requestJob(id, 'edit', { title }).then(refresh);
  }

  /** Adds the facts of each item to a grid, if it has the items of the job's only step. */
  function describeGrid(grid) {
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
      again: ENDED_STATES.includes(view.state)
        ? actionButton(labels ? 'Render again' : 'Compute again', 'resume', { items: [item] })
        : null,
    });
    const unverified = results ? 0 : step?.unverified;
    return { ...grid, total, linked, unverified, ...(labels ? byFrame(labels, grid.files, about) : { about }) };
  }

  async function runAgain() {
    const inputs = await callApi(`jobs/${encodeURIComponent(id)}/inputs`);
    const scriptFolder = /^([\\/]|\w:)/.test(script.filename) ? script.filename.replace(/[\\/][^\\/]*$/, '') : '';
    setDraft({
      text: script.text,
      filename: script.filename,
      job: script.job,
      earlier: id,
      entries: entriesOf(inputs.values),
      folder: inputs.folder || scriptFolder,
      earlierUpload: inputs.upload,
      isUploadLost: inputs.is_upload_lost,
    });
    location.hash = '#/start';
  }

  function actions() {
    const again = labels
      ? actionButton('Render all again', 'resume', { items: labels.map((_, item) => item) })
      : hasOwnScript(view) && script?.text && !('frameLabels' in script.parameters)
        ? button('Run again', runAgain)
        : null;
    const title = button('Rename', rename, { redraw, refusal: refusal() });
    const cancel = actionButton(
      'Cancel',
      'cancel',
      {},
      {
        question: `Cancel ${titleOf(view)}? Running tasks stop immediately; finished results are kept.`,
        answers: ['Keep running', 'Cancel job'],
      },
    );
    const exportButton = button('Export report', () => exportReport(`${view.name} ${id}`), { steers: false });
    const notify = button('Notify me', () => notifyAtEnd(view), { steers: false });
    if (view.program && !ACTIVE_STATES.includes(view.state)) return [exportButton];
    switch (view.state) {
      case 'running':
        return [notify, title, actionButton('Pause', 'pause'), cancel];
      case 'scheduled':
        return [title, actionButton('Start now', 'resume'), cancel];
      case 'cancelled':
        return [actionButton('Continue', 'resume', {}, { kind: 'strong' }), again, exportButton];
      case 'paused':
        return [actionButton('Resume', 'resume', {}, { kind: 'strong' }), cancel];
      case 'held':
        return view.to_decide
          ? [
              actionButton('Retry item', 'resume', { again: true }),
              actionButton('Mark as failed', 'resume', { again: false }),
              cancel,
            ]
          : [actionButton('Resume', 'resume', {}, { kind: 'strong' }), cancel];
      case 'interrupted':
        return [actionButton('Resume on this device', 'resume', {}, { kind: 'strong' }), cancel];
      case 'failed':
        return [actionButton('Retry failed', 'resume', {}, { kind: 'strong' }), again, exportButton];
      default:
        return [
          view.failed ? actionButton('Retry failed', 'resume', {}, { kind: 'strong' }) : null,
          again,
          exportButton,
        ];
    }
  }

  /** Adds the seconds since the step last reported progress. */
  const asOfNow = (step) => step && { ...step, passed: Math.max(0, view.elapsed_s - step.at) };

  function statusText() {
    if (waitingText(view)) return `${waitingText(view)}.`;
    const earlier = view.done - Object.values(view.peers).reduce((sum, value) => sum + value, 0);
    const by = formatItemsByDevice(
      earlier > (story.idle ? 0 : view.failed) && !view.program
        ? { ...view.peers, 'before resuming': earlier }
        : view.peers,
      nounOf(view),
    );
    const took = formatDuration(view.elapsed_s - story.idle);
    const skipped = hasOwnScript(view) ? ` and ${view.failed === 1 ? 'was' : 'were'} skipped` : '';
    const end = view.started + view.elapsed_s;
    switch (view.state) {
      case 'running': {
        if (story.wait?.until > view.elapsed_s)
          return `Waiting until ${formatTime(view.started + story.wait.until)}${story.wait.text ? `: ${story.wait.text}` : '.'}`;
        const step = asOfNow(story.running);
        if (!step) return `Running for ${took}, led by ${view.leader}.`;
        const when = formatEstimate(step);
        const held = step.unverified ? `, ${formatNumber(step.unverified)} awaiting verification` : '';
        if (!hasOwnScript(view))
          return `${formatNumber(step.done)} of ${formatCount(step.total, nounOf(view))}${held}${when ? `; ${when}` : ''}.`;
        const done = `${formatNumber(step.done)} of ${formatNumber(step.total)} done${held}`;
        return `${step.activity || 'Running'}: ${done}${when ? `; ${when}` : ''}.`;
      }
      case 'paused':
        return 'Paused. Running tasks will finish.';
      case 'completed':
        return `Completed in ${took}, ${formatDay(end).toLowerCase() === 'today' ? 'today' : formatDay(end)} at ${formatTime(end)}${by ? ` (${by})` : ''}${view.failed ? `; ${formatCount(view.failed, nounOf(view))} failed${skipped}` : ''}.`;
      case 'failed':
        return `Failed after ${took}${results?.error ? `: ${reword(view, results.error)}` : ''}${names.line(results?.line) ? ` (line ${results.line})` : ''}`;
      case 'held':
        return `Held: ${reword(view, view.held_question) || 'waiting for a decision'}`;
      case 'interrupted':
        if (view.program) return 'Interrupted: the command or program that started it has stopped.';
        return 'Interrupted: the job has no leader. It resumes automatically once enough devices are back.';
      default:
        return `${view.state[0].toUpperCase()}${view.state.slice(1)} after ${took}.`;
    }
  }

  function notes() {
    const mayRetry = view.program && view.kind === 'each' && view.failed && !ACTIVE_STATES.includes(view.state);
    const retry = `To retry the failed runs, run “meshwit resume ${id}” on ${view.submitter}`;
    const facts = [deliveryText(view), view.note, view.overdue, view.protection, view.time_summary];
    return [...facts, mayRetry && !view.note && retry].filter(Boolean);
  }

  /** The results to show. The variables of a generated script are not the user's, except for a render's files. */
  function shownResults() {
    if (hasOwnScript(view)) return results;
    const files = view.kind === 'render' ? results.results.filter((result) => result.files.length) : [];
    return {
      ...results,
      results: files.map((result) => ({ ...result, text: '' })),
      trace: view.program ? [] : results.trace,
    };
  }

  const stepTitle = (step) => names.activity(step.activity) || `Step ${step.number}`;

  function renderPage() {
    if (isMissing)
      return h(
        'section.empty',
        null,
        h('h1', null, 'Job not found on any online device'),
        h('p', null, h('a', { href: '#/jobs' }, 'All jobs')),
      );
    if (!view) return h('p.empty', null, 'Loading…');
    const isLive = ACTIVE_STATES.includes(view.state);
    return [
      h(
        'div.heading.job',
        { key: 'heading' },
        h(
          'div',
          null,
          h('h1', null, titleOf(view), ' ', stateBadge(isOverdue(view) ? 'overdue' : view.state)),
          h('p.lead', null, statusText()),
          view.command ? h('p.command', null, h('code', null, view.command), ` in ${view.folder}`) : null,
          notes().map((text) => h('p', null, `${capitalize(text)}.`)),
          h(
            'p.quiet',
            null,
            [
              fileOf(view),
              view.owner && `owner: ${view.owner}`,
              view.priority && `priority ${view.priority}`,
              isLive && refusal(),
              `${view.state === 'scheduled' ? 'submitted' : 'started'} ${formatDay(view.started).toLowerCase()} at ${formatTime(view.started)}`,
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
                progressBar(asOfNow(step), story.steps.size > 1 && view.state === 'running', nounOf(view)),
              ),
            )
        : null,
      isResolved() ? null : failures(),
      borrowedSection(story.lenders),
      excludedDevices(),
      view.kind === 'render' && isResolved() ? null : itemsPanel.draw(),
      results
        ? resultSections(shownResults(), redraw, describeGrid)
        : [...story.steps.values()]
            .filter((step) => (step.files.size || labels) && (hasOwnScript(view) || view.kind === 'render'))
            .map((step) =>
              resultGrid(
                describeGrid({
                  key: `files${step.number}`,
                  title: stepTitle(step),
                  total: step.total,
                  files: step.files,
                }),
                redraw,
              ),
            ),
      hasOwnScript(view) && isOver() ? writtenSection(id, written, story.written, placeOfFiles()) : null,
      lanes.draw(),
      sharesSection(story.planned, view.peers),
      story.lines.length ? outputPanel.draw(story, view.started) : null,
      isResolved() ? failures() : null,
      hasAccessLevel('steer') || view.state === 'scheduled' || (view.program && !isLive) ? null : schedulingDetails(),
      scriptSection(isLive),
    ];
  }

  const placeOfFiles = () => `${script?.folder || 'its working folder'} on ${view.submitter}`;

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
              ` ${formatCount(cause.count, labels ? 'frame' : nounOf(view))}: ${shortList([...cause.items].map(names.number))} ${cause.devices.size ? ` · on ${listSome([...cause.devices])}` : ''}${cause.retried ? ` · ${formatNumber(cause.retried)} retried` : ''}`,
            ),
          ),
          cause.text ? h('pre', null, cause.text) : null,
          (view.state === 'failed' || (view.state === 'completed' && view.failed)) &&
            cause.skipped.size &&
            !isResolved() &&
            !view.program
            ? h(
                'p.actions',
                null,
                actionButton(`Retry these ${nounOf(view)}s`, 'resume', { items: [...cause.skipped] }),
              )
            : null,
        ),
      ),
    );
  }

  const excludedDevices = () =>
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

  const schedulingDetails = () =>
    h(
      'section',
      { key: 'why' },
      h(
        'details',
        {
          ontoggle: async (event) => {
            if (event.target.open)
              explanation = await callApi('explain', { job: id }).catch((reason) => [reason.message]);
            redraw();
          },
        },
        h('summary', null, 'Scheduling details'),
        h('pre', null, reword(view, explanation?.join('\n') ?? '…')),
      ),
    );

  function scriptSection(isLive) {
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
    draw: renderPage,
    stop: () => {
      stopRefreshing();
      stopEvents();
      outputPanel.stop();
      lanes.stop();
      itemsPanel.stop();
    },
  };
}

/** Watches a job for as long as this tab is open, also when it is hidden or shows another view. */
async function notifyAtEnd(view) {
  const isAllowed = (await window.Notification?.requestPermission()) === 'granted';
  const stop = poll(5000, async () => {
    const found = (await callApi('find', { like: view.id })).find((job) => job.id === view.id);
    if (!ENDED_STATES.includes(found?.state)) return;
    stop();
    document.title = `${titleOf(view)}: ${found.state}`;
    showNotification(document.title);
    if (isAllowed) new Notification(document.title);
  });
  return `Keep this tab open. ${isAllowed ? 'The browser will notify you' : 'Its title will show'} when the job ends.`;
}

function shortList(items) {
  const sorted = [...items].sort((a, b) => a - b);
  return sorted.slice(0, 12).join(', ') + (sorted.length > 12 ? ', …' : '');
}
