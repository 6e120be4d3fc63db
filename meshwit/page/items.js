// The items of a job: input, device, time and exit code, with live output, Requeue and Skip.

import { h } from './elements.js';
import { capitalized, nounOf } from './kinds.js';
import { button, state, steer } from './parts.js';
import { every } from './peer.js';
import { table } from './tables.js';
import { count, duration, number } from './texts.js';

const STATES = ['running', 'failed', 'skipped', 'stopped', 'done', 'waiting'];
const LISTED = ['running', 'paused', 'completed', 'failed', 'cancelled', 'held'];
const PAGE = 10;

const decoded = (base64) => new TextDecoder().decode(Uint8Array.from(atob(base64), (each) => each.charCodeAt(0)));

/** As a terminal shows it: without colours, and with only the last state of a line that was rewritten. */
const plain = (text) =>
  text
    .replace(/\x1b\[[\d;?]*[A-Za-z]/g, '')
    .split('\n')
    .map((line) => line.split('\r').findLast(Boolean) ?? '')
    .join('\n');

/** `current` returns the job's view, or null. */
export function items(redraw, id, current) {
  let page = null;
  let query = { state: null, offset: 0, limit: PAGE };
  let watched = null;
  let loaded = '';

  async function look() {
    const [job, asked, item] = [current(), query, watched];
    if (!LISTED.includes(job?.state)) return;
    const version = JSON.stringify([job.state, job.elapsed_s, asked, item?.step, item?.number]);
    if (version === loaded) return;
    const found = await steer(id, 'items', asked);
    if (asked === query) page = found;
    redraw();
    if (item) {
      const { chunk, tail } = await steer(id, 'item-output', { step: item.step, number: item.number });
      item.text = plain(chunk ? decoded(chunk.stdout) + decoded(chunk.stderr) : tail);
      redraw();
    }
    loaded = version;
  }

  const choice = (title, changes, kind = '') =>
    button(
      title,
      () => {
        query = { ...query, ...changes };
        return look();
      },
      { redraw, steers: false, kind },
    );

  function watch(item) {
    watched = item && { step: item.step, number: item.number, text: null };
    loaded = '';
    return look();
  }

  function actions(job, item) {
    const name = `${nounOf(job)} ${item.number}`;
    const refusal = job.may_steer ? null : `Only ${job.owner} or an admin can control this job.`;
    const act = (action, question) =>
      button(capitalized(action), () => steer(id, 'steer-item', { action, step: item.step, number: item.number }), {
        redraw,
        refusal,
        question,
      });
    const mayRepeat = ['completed', 'failed'].includes(job.state) && !job.program && item.step && item.error;
    return [
      item.state !== 'waiting' && button('Output', () => watch(item), { redraw, steers: false }),
      item.actions.includes('requeue') && act('requeue', `Stop ${name} and start it again?`),
      mayRepeat ? act('requeue') : null,
      item.actions.includes('skip') && act('skip', `Skip ${name}? It will count as failed.`),
    ];
  }

  function rows(job) {
    const hasCodes = page.items.some((item) => item.exit_code !== null);
    const name = (item) =>
      item.step ? `${item.number}${page.steps > 1 ? ` of step ${item.step}` : ''}` : `call ${item.number}`;
    const error = (item) =>
      item.error && item.error !== `exit code ${item.exit_code}` ? h('small.error', null, item.error) : null;
    return table(
      'Item table',
      [capitalized(nounOf(job)), 'State', job.kind === 'render' ? 'File' : 'Input', 'Device', 'Time']
        .concat(hasCodes ? ['Exit code'] : [])
        .concat(['Actions']),
      page.items.map((item) => [
        `${item.step} ${item.number}`,
        name(item),
        state(item.overdue ? 'overdue' : item.state),
        [item.input && h('code', null, item.input), error(item)],
        [item.device, item.duplicate].filter(Boolean).join(' and '),
        item.seconds === null ? '' : duration(item.seconds),
        ...(hasCodes ? [item.exit_code] : []),
        h('p.actions', null, actions(job, item)),
      ]),
    );
  }

  const output = (job) =>
    h(
      'div.watched',
      { key: 'watched' },
      h(
        'div.heading',
        null,
        h('h3', null, `Output of ${nounOf(job)} ${watched.number}`),
        button('Close', () => watch(null), { redraw, steers: false }),
      ),
      h('div.output', { tabindex: 0 }, h('pre', null, watched.text === null ? '…' : watched.text || 'No output.')),
    );

  function draw() {
    const job = current();
    const all = Object.values(page?.counts ?? {}).reduce((sum, each) => sum + each, 0);
    if (!all || !LISTED.includes(job.state)) return null;
    const total = query.state ? (page.counts[query.state] ?? 0) : all;
    const states = STATES.filter((each) => page.counts[each] || each === query.state);
    const filter = (title, chosen) =>
      choice(title, { state: chosen, offset: 0 }, chosen === query.state ? 'chosen' : '');
    const keyed = (key, node) => Object.assign(node, { key });
    const filters = states.map((each) => keyed(each, filter(`${number(page.counts[each] ?? 0)} ${each}`, each)));
    return h(
      'section.items.stacked',
      { key: 'items' },
      h(
        'div.heading',
        { key: 'heading' },
        h('h2', null, `Status of ${nounOf(job)}s`),
        states.length > 1 || query.state ? h('p.actions', null, filter('All', null), filters) : null,
      ),
      watched ? output(job) : null,
      rows(job),
      h(
        'p.actions.quiet',
        { key: 'pages' },
        query.offset ? choice('Earlier rows', { offset: query.offset - PAGE }) : null,
        query.offset + PAGE < total ? choice('More rows', { offset: query.offset + PAGE }) : null,
        page.unlisted ? h('span', null, `${count(page.unlisted, `ended ${nounOf(job)}`)} not listed`) : null,
      ),
    );
  }

  return { draw, stop: every(700, look) };
}
