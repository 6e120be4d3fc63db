// The Queue view: unfinished jobs in their order, with the reasons why they wait.

import { h } from './elements.js';
import { jobAddress, state, steer, titleOf, waitingText } from './parts.js';
import { ask, every, may } from './peer.js';
import { numberField, table } from './tables.js';
import { count, number } from './texts.js';

export function queue(redraw) {
  let jobs = null;
  const stop = every(1000, async () => {
    ({ jobs } = await ask('queue'));
    redraw();
  });

  const row = (job) => [
    job.id,
    h('a', { href: jobAddress(job) }, titleOf(job)),
    job.owner,
    waitingText(job) || (job.slots ? count(job.slots, 'slot') : state(job.state)),
    job.total ? `${number(job.done)} of ${number(job.total)}` : '',
    job.may_steer && !may('look')
      ? numberField(
          `Priority of ${titleOf(job)}`,
          job.priority,
          (priority) => steer(job.id, 'edit', { priority }),
          redraw,
        )
      : job.priority,
  ];

  const page = () => [
    h('div.heading', null, h('h1', null, 'Queue')),
    h('p.quiet', null, 'People share the mesh. Priority orders the jobs of one person; then the oldest goes first.'),
    jobs.length
      ? h('div.stacked', null, table('Unfinished jobs', ['Job', 'Owner', 'Status', 'Done', 'Priority'], jobs.map(row)))
      : h('p.empty', null, 'No jobs are running or waiting.'),
  ];

  return { stop, draw: () => (jobs ? page() : h('p.empty', null, 'Loading…')) };
}
