// The Devices view: activity, load and pending join requests.

import { h } from './elements.js';
import { button, doing, jobAddress, titleOf } from './parts.js';
import { ask, every, isOwners } from './peer.js';
import { sharing } from './sharing.js';
import { table } from './tables.js';
import { bytes, compareNames, count, duration, now, number } from './texts.js';

const HERE = ['alive', 'suspect'];
/** More devices than this are rows of a table, and a search brings back their cards. */
const CARDS_MAX = 24;

export function devices(redraw, shared) {
  let known = null;
  let invitation = null;
  let queue = { jobs: [], devices: [] };
  let words = '';
  let opened = '';
  const links = sharing(redraw);

  const stop = every(2000, async () => {
    known = await ask('peers');
    redraw();
    queue = await ask('queue');
    redraw();
  });

  const invite = (mine) => async () => {
    invitation = { ...(await ask('invite', { kind: 'code', mine, role: mine ? null : 'member' })), mine };
  };

  function page() {
    if (!known) return h('p.empty', null, 'Loading…');
    const here = known.filter((each) => HERE.includes(each.state));
    const found = known.filter((peer) => matches(peer, words));
    return [
      h(
        'div.heading',
        { key: 'heading' },
        h('h1', null, count(here.length, 'device')),
        h(
          'p.actions',
          null,
          button('Add my device', invite(true), { redraw, owns: true }),
          button('Invite someone', invite(false), { redraw, owns: true }),
          isOwners() ? links.opener() : null,
        ),
      ),
      links.draw(),
      invitation
        ? h(
            'aside.invitation',
            { key: 'invitation' },
            h('p', null, 'On the new device run ', h('code', null, 'meshwit up'), ' and type'),
            h('p.code', null, invitation.text),
            h(
              'p.quiet',
              null,
              `This code adds ${invitation.mine ? 'one of your devices' : 'one device that someone else owns'} and expires in ${duration(invitation.expires_in_s)}.`,
            ),
            button(
              'Done',
              () => {
                invitation = null;
              },
              { redraw },
            ),
          )
        : null,
      (shared.mesh?.pending ?? []).map(waiting),
      (shared.mesh?.notices ?? []).map(notice),
      known.length > CARDS_MAX || words ? overview(here) : null,
      found.length > CARDS_MAX ? rows(found) : cards(found),
      found.length ? null : h('p.empty', { key: 'none' }, 'No device matches.'),
    ];
  }

  function overview(here) {
    const working = here.filter((peer) => !peer.resting && !peer.drained);
    const sum = (of) => working.reduce((total, peer) => total + of(peer), 0);
    const slots = sum((peer) => peer.slots);
    const inUse = sum((peer) => Math.max(0, peer.slots - peer.free_slots));
    const totals = [
      `${number(inUse)} of ${count(slots, 'slot')} in use`,
      shared.mesh?.is_partial && `this device tracks only some of about ${count(shared.mesh.peers_known, 'member')}`,
      here.length > working.length && `${number(here.length - working.length)} not taking work`,
      known.length > here.length && `${number(known.length - here.length)} offline`,
    ];
    const oninput = ({ target }) => {
      words = target.value;
      redraw();
    };
    return h(
      'div.heading',
      { key: 'overview' },
      h('p', null, totals.filter(Boolean).join(' · ')),
      h('input', {
        type: 'search',
        value: words,
        placeholder: 'Name, owner, GPU or state',
        'aria-label': 'Search devices',
        oninput,
      }),
    );
  }

  /** This device comes first, then those with problems; offline ones come last. A name opens the device's card. */
  function rows(peers) {
    const rank = (peer) =>
      peer.me ? 0 : !HERE.includes(peer.state) ? 3 : peer.failures || peer.state !== 'alive' ? 1 : 2;
    const ordered = [...peers].sort((a, b) => rank(a) - rank(b) || compareNames(a.name, b.name));
    const cells = (peer) => {
      const isOpen = opened === peer.id;
      const onclick = () => {
        opened = isOpen ? '' : peer.id;
        redraw();
      };
      const name = h('button.opener', { onclick, 'aria-expanded': String(isOpen) }, peer.name);
      const state = isOpen ? h('ul.devices', null, device(peer)) : stateOf(peer);
      return [peer.id, name, state, number(Math.round(peer.score)), peer.gpus[0] ?? '', peer.person, peer.note];
    };
    return h(
      'div.many',
      { key: 'many' },
      table('Devices', ['Device', 'State', 'Score', 'GPU', 'Owner', 'Note'], ordered.map(cells)),
    );
  }

  function cards(peers) {
    const here = peers.filter((peer) => HERE.includes(peer.state));
    const away = peers.filter((peer) => !HERE.includes(peer.state));
    return [
      h('ul.devices', { key: 'here' }, here.map(device)),
      away.length
        ? h('section', { key: 'away' }, h('h2', null, 'Offline'), h('ul.devices', null, away.map(device)))
        : null,
    ];
  }

  const waiting = (each) =>
    h(
      'aside.invitation',
      { key: each.id },
      h('p', null, h('b', null, each.name), ' wants to join. Does it show these words?'),
      h('p.code', null, each.words),
      h(
        'p.actions',
        null,
        button('Yes, it is mine', () => ask('approve', { name: each.id, mine: true }), {
          redraw,
          kind: 'strong',
          owns: true,
        }),
        button('Yes, it is someone else’s', () => ask('approve', { name: each.id, role: 'member' }), {
          redraw,
          owns: true,
        }),
      ),
    );

  const notice = (each) =>
    h(
      'aside.notice',
      { key: each.what },
      h('b', null, each.what),
      each.why ? ` ${each.why}` : '',
      each.do ? h('small', null, each.do) : null,
    );

  function device(peer) {
    const isHere = HERE.includes(peer.state);
    return h(
      'li',
      { key: peer.id },
      h(
        'h2',
        null,
        peer.name,
        peer.me ? h('span.quiet', null, isOwners() ? ' this device' : ' serves this page') : null,
        isHere && peer.state !== 'alive' ? h('span.quiet', null, ' not responding') : null,
      ),
      h(
        'p',
        null,
        isHere
          ? activity(peer)
          : `${peer.state === 'left' ? 'Stopped' : 'Offline'}, last seen ${duration(peer.seen_s ?? 0)} ago`,
      ),
      isHere ? work(peer) : null,
      isHere && peer.cores && peer.load_known
        ? [
            h('progress', { max: peer.cores, value: Math.min(peer.cores, peer.busy_cores), 'aria-label': 'load' }),
            h(
              'p.numbers',
              null,
              `${Math.round((100 * Math.min(peer.cores, peer.busy_cores)) / peer.cores)} % of ${count(peer.cores, 'core')} busy`,
            ),
          ]
        : null,
      h('p.quiet', null, facts(peer).join(' · ')),
      Object.keys(peer.rates).length
        ? h(
            'details',
            null,
            h('summary', null, 'Benchmarks'),
            h(
              'ul.quiet',
              null,
              Object.entries(peer.rates).map(([activity, rate]) => h('li', { key: activity }, `${activity} ${rate}`)),
            ),
          )
        : null,
      peer.note ? h(peer.resting && !peer.failures ? 'p.quiet' : 'p.note', null, peer.note) : null,
      h('p.actions', null, steering(peer, isHere)),
    );
  }

  /** The jobs that a device runs tasks of. */
  function work(peer) {
    const tasks = queue.devices.find((each) => each.id === peer.id)?.tasks ?? {};
    const line = (job) => [
      h('a', { href: jobAddress(job) }, titleOf(job)),
      ` for ${job.owner}: ${count(tasks[job.id], 'task')}`,
    ];
    return queue.jobs.filter((job) => tasks[job.id]).map((job) => h('p', { key: job.id }, line(job)));
  }

  const setLimits = (peer, limits) => ask('devices/set', { name: peer.id, limits });
  const setSlots = (peer, slots) => (peer.me ? ask('limit', { slots }) : setLimits(peer, { cores: slots }));
  const rest = (peer, seconds) =>
    peer.me ? ask('rest', { seconds }) : setLimits(peer, { rests_until: seconds && now() + seconds });

  /** How many tasks this device runs at the same time. */
  const limit = (peer) =>
    h(
      'label.steers.owns',
      null,
      'Tasks at a time ',
      h(
        'select',
        {
          key: `${peer.slots}`,
          onchange: doing(({ target }) => setSlots(peer, Number(target.value)), redraw),
        },
        Array.from({ length: Math.max(peer.slots, peer.cores) }, (_, at) =>
          h('option', { value: at + 1, selected: at + 1 === peer.slots }, at + 1),
        ),
      ),
    );

  function steering(peer, isHere) {
    const limits = [
      limit(peer),
      isResting(peer)
        ? button('Resume work', () => rest(peer, 0), { redraw, owns: true })
        : button('Pause for 1 hour', () => rest(peer, 3600), { redraw, owns: true }),
    ];
    const drain = () => ask('devices/drain', { name: peer.id, drained: !peer.drained });
    const service =
      peer.may_drain && button(peer.drained ? 'Return to service' : 'Drain', drain, { redraw, owns: true });
    if (peer.me) return [limits, service];
    const question = `Remove ${peer.name} from the mesh? It can only rejoin as a new device.`;
    return [
      isHere && peer.own ? limits : null,
      service,
      isHere ? null : button('Forget', () => ask('forget', { name: peer.id }), { redraw, owns: true }),
      button('Remove', () => ask('expel', { name: peer.id }), { redraw, question, owns: true }),
    ];
  }

  return { stop, draw: page };
}

/** True if the device is paused. Matches the note that `meshwit rest` sets, in current and older releases. */
const isResting = (peer) => /(reserved for|left to) its owner/.test(peer.note);

const stateOf = (peer) =>
  peer.state === 'alive' ? activity(peer) : peer.state === 'suspect' ? 'Not responding' : 'Offline';

const matches = (peer, words) =>
  [peer.name, peer.person, peer.note, stateOf(peer), ...peer.gpus].some((text) =>
    text.toLowerCase().includes(words.trim().toLowerCase()),
  );

function activity(peer) {
  if (peer.resting || peer.drained) return 'Not taking work';
  const busy = peer.slots - peer.free_slots;
  return busy > 0 ? `${number(busy)} of ${count(peer.slots, 'slot')} in use` : 'Idle';
}

function facts(peer) {
  const power =
    peer.battery === null ? '' : `Battery: ${Math.round(100 * peer.battery)} %${peer.plugged_in ? ', plugged in' : ''}`;
  return [
    peer.score && `CPU score: ${count(Math.round(peer.score), 'point')}`,
    peer.memory && `${Math.round(peer.memory / 2 ** 30)} GB`,
    ...peer.gpus.slice(0, 2),
    peer.temperature_c !== null && `${Math.round(peer.temperature_c)} °C`,
    power,
    peer.route && `Link: ${peer.relay ? `relayed by ${peer.relay}` : peer.route}`,
    peer.route && `Traffic: ${bytes(peer.bytes_in)} in, ${bytes(peer.bytes_out)} out`,
    peer.round_trip_s !== null && !peer.me && `Ping: ${(1000 * peer.round_trip_s).toFixed(1)} ms`,
    peer.person && `Owner: ${peer.person}`,
  ].filter(Boolean);
}
