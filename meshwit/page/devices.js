// The Devices view: activity, load and pending join requests.

import { h } from './elements.js';
import { button, jobAddress, titleOf } from './parts.js';
import { callApi, isOwner, poll } from './peer.js';
import { sharingPanel } from './sharing.js';
import { choiceField, table } from './tables.js';
import { compareNames, formatBytes, formatCount, formatDuration, formatNumber, now } from './texts.js';

const ONLINE_STATES = ['alive', 'suspect'];
const STATE_NAMES = { suspect: 'Not responding', incompatible: 'Uses another protocol' };
/** More devices than this are rows of a table, and a search brings back their cards. */
const CARDS_MAX = 24;

export function devicesView(redraw, shared) {
  let allPeers = null;
  let invitation = null;
  let queue = { jobs: [], devices: [] };
  let query = '';
  let openedId = '';
  const links = sharingPanel(redraw);

  const stop = poll(2000, async () => {
    allPeers = await callApi('peers');
    redraw();
    queue = await callApi('queue');
    redraw();
  });

  const invite = (mine) => async () => {
    invitation = { ...(await callApi('invite', { kind: 'code', mine, role: mine ? null : 'member' })), mine };
  };

  function renderPage() {
    if (!allPeers) return h('p.empty', null, 'Loading…');
    const online = allPeers.filter((peer) => ONLINE_STATES.includes(peer.state));
    const found = allPeers.filter((peer) => matches(peer, query));
    return [
      h(
        'div.heading',
        { key: 'heading' },
        h('h1', null, formatCount(online.length, 'device')),
        isOwner()
          ? h(
              'p.actions',
              null,
              button('Add my device', invite(true), { redraw }),
              button('Invite someone', invite(false), { redraw }),
              links.opener(),
            )
          : null,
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
              `This code adds ${invitation.mine ? 'one of your devices' : 'one device that someone else owns'} and expires in ${formatDuration(invitation.expires_in_s)}.`,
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
      (shared.mesh?.pending ?? []).map(joinRequest),
      (shared.mesh?.notices ?? []).map(noticeBox),
      allPeers.length > CARDS_MAX || query ? overview(online) : null,
      found.length > CARDS_MAX ? deviceTable(found) : deviceCards(found),
      found.length ? null : h('p.empty', { key: 'none' }, 'No device matches.'),
    ];
  }

  function overview(online) {
    const working = online.filter((peer) => !peer.resting && !peer.drained);
    const sum = (valueOf) => working.reduce((total, peer) => total + valueOf(peer), 0);
    const slots = sum((peer) => peer.slots);
    const inUse = sum((peer) => Math.max(0, peer.slots - peer.free_slots));
    const totals = [
      `${formatNumber(inUse)} of ${formatCount(slots, 'slot')} in use`,
      shared.mesh?.is_partial &&
        `this device tracks only some of about ${formatCount(shared.mesh.peers_known, 'member')}`,
      online.length > working.length && `${formatNumber(online.length - working.length)} not taking work`,
      allPeers.length > online.length && `${formatNumber(allPeers.length - online.length)} offline`,
    ];
    const oninput = ({ target }) => {
      query = target.value;
      redraw();
    };
    return h(
      'div.heading',
      { key: 'overview' },
      h('p', null, totals.filter(Boolean).join(' · ')),
      h('input', {
        type: 'search',
        value: query,
        placeholder: 'Name, owner, GPU or state',
        'aria-label': 'Search devices',
        oninput,
      }),
    );
  }

  /** This device comes first, then those with problems; offline ones come last. A name opens the device's card. */
  function deviceTable(peers) {
    const rank = (peer) =>
      peer.me ? 0 : !ONLINE_STATES.includes(peer.state) ? 3 : peer.failures || peer.state !== 'alive' ? 1 : 2;
    const ordered = [...peers].sort((a, b) => rank(a) - rank(b) || compareNames(a.name, b.name));
    const cells = (peer) => {
      const isOpen = openedId === peer.id;
      const onclick = () => {
        openedId = isOpen ? '' : peer.id;
        redraw();
      };
      const name = h('button.opener', { onclick, 'aria-expanded': String(isOpen) }, peer.name);
      const state = isOpen ? h('ul.devices', null, deviceCard(peer)) : stateOf(peer);
      return [peer.id, name, state, formatNumber(Math.round(peer.score)), peer.gpus[0] ?? '', peer.person, peer.note];
    };
    return h(
      'div.many',
      { key: 'many' },
      table('Devices', ['Device', 'State', 'Score', 'GPU', 'Owner', 'Note'], ordered.map(cells)),
    );
  }

  function deviceCards(peers) {
    const online = peers.filter((peer) => ONLINE_STATES.includes(peer.state));
    const incompatible = peers.filter((peer) => peer.state === 'incompatible');
    const offline = peers.filter((peer) => ['dead', 'left'].includes(peer.state));
    return [
      h('ul.devices', { key: 'here' }, [...online, ...incompatible].map(deviceCard)),
      offline.length
        ? h('section', { key: 'away' }, h('h2', null, 'Offline'), h('ul.devices', null, offline.map(deviceCard)))
        : null,
    ];
  }

  const joinRequest = (request) =>
    h(
      'aside.invitation',
      { key: request.id },
      h('p', null, h('b', null, request.name), ' wants to join. Does it show these words?'),
      h('p.code', null, request.words),
      isOwner()
        ? h(
            'p.actions',
            null,
            button('Yes, it is mine', () => callApi('approve', { name: request.id, mine: true }), {
              redraw,
              kind: 'strong',
            }),
            button('Yes, it is someone else’s', () => callApi('approve', { name: request.id, role: 'member' }), {
              redraw,
            }),
          )
        : h('p.quiet', null, 'A shared link cannot admit devices. On a device of the mesh, run: meshwit approve'),
    );

  const noticeBox = (notice) =>
    h(
      'aside.notice',
      { key: notice.what },
      h('b', null, notice.what),
      notice.why ? `: ${notice.why}` : '',
      notice.do ? h('small', null, notice.do) : null,
    );

  function deviceCard(peer) {
    const isOnline = ONLINE_STATES.includes(peer.state);
    return h(
      'li',
      { key: peer.id },
      h(
        'h2',
        null,
        peer.name,
        peer.me ? h('span.quiet', null, isOwner() ? ' this device' : ' serves this page') : null,
        isOnline && peer.state !== 'alive' ? h('span.quiet', null, ' not responding') : null,
      ),
      h('p', null, isOnline ? activity(peer) : absence(peer)),
      isOnline ? runningJobs(peer) : null,
      isOnline && peer.cores && peer.load_known
        ? [
            h('progress', { max: peer.cores, value: Math.min(peer.cores, peer.busy_cores), 'aria-label': 'load' }),
            h(
              'p.numbers',
              null,
              `${Math.round((100 * Math.min(peer.cores, peer.busy_cores)) / peer.cores)} % of ${formatCount(peer.cores, 'core')} busy`,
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
      h('p.actions', null, deviceActions(peer, isOnline)),
    );
  }

  /** The jobs that a device runs tasks of. */
  function runningJobs(peer) {
    const tasks = queue.devices.find((device) => device.id === peer.id)?.tasks ?? {};
    const line = (job) => [
      h('a', { href: jobAddress(job) }, titleOf(job)),
      ` for ${job.owner}: ${formatCount(tasks[job.id], 'task')}`,
    ];
    return queue.jobs.filter((job) => tasks[job.id]).map((job) => h('p', { key: job.id }, line(job)));
  }

  const setLimits = (peer, limits) => callApi('devices/set', { name: peer.id, limits });
  const setSlots = (peer, slots) => (peer.me ? callApi('limit', { slots }) : setLimits(peer, { cores: slots }));
  const rest = (peer, seconds) =>
    peer.me ? callApi('rest', { seconds }) : setLimits(peer, { rests_until: seconds && now() + seconds });

  /** How many tasks this device runs at the same time. */
  const slotSelector = (peer) =>
    h(
      'label.steers.owns',
      null,
      'Tasks at a time ',
      choiceField(
        'Tasks at a time',
        peer.slots,
        Array.from({ length: Math.max(peer.slots, peer.cores) }, (_, index) => index + 1),
        (slots) => setSlots(peer, Number(slots)),
        redraw,
      ),
    );

  function deviceActions(peer, isOnline) {
    const limits = [
      slotSelector(peer),
      isResting(peer)
        ? button('Resume work', () => rest(peer, 0), { redraw, owns: true })
        : button('Pause for 1 hour', () => rest(peer, 3600), { redraw, owns: true }),
    ];
    const drain = () => callApi('devices/drain', { name: peer.id, drained: !peer.drained });
    const service =
      peer.may_drain && button(peer.drained ? 'Return to service' : 'Drain', drain, { redraw, owns: true });
    if (peer.me) return [limits, service];
    const question = `Remove ${peer.name} from the mesh? It can only rejoin as a new device.`;
    return [
      isOnline && peer.own ? limits : null,
      service,
      isOnline ? null : button('Forget', () => callApi('forget', { name: peer.id }), { redraw, owns: true }),
      button('Remove', () => callApi('expel', { name: peer.id }), { redraw, question, owns: true }),
    ];
  }

  return { stop, draw: renderPage };
}

/** True if the device is paused. Matches the note that `meshwit rest` sets. */
const isResting = (peer) => peer.note.includes('reserved for its owner');

const stateOf = (peer) => (peer.state === 'alive' ? activity(peer) : (STATE_NAMES[peer.state] ?? 'Offline'));

const absence = (peer) =>
  STATE_NAMES[peer.state] ??
  `${peer.state === 'left' ? 'Stopped' : 'Offline'}, last seen ${formatDuration(peer.seen_s ?? 0)} ago`;

const matches = (peer, query) =>
  [peer.name, peer.person, peer.note, stateOf(peer), ...peer.gpus].some((text) =>
    text.toLowerCase().includes(query.trim().toLowerCase()),
  );

function activity(peer) {
  if (peer.resting || peer.drained) return 'Not taking work';
  const busy = peer.slots - peer.free_slots;
  return busy > 0 ? `${formatNumber(busy)} of ${formatCount(peer.slots, 'slot')} in use` : 'Idle';
}

function facts(peer) {
  const power =
    peer.battery === null ? '' : `Battery: ${Math.round(100 * peer.battery)} %${peer.plugged_in ? ', plugged in' : ''}`;
  return [
    peer.score && `CPU score: ${formatCount(Math.round(peer.score), 'point')}`,
    peer.memory && `${Math.round(peer.memory / 2 ** 30)} GB`,
    ...peer.gpus.slice(0, 2),
    peer.temperature_c !== null && `${Math.round(peer.temperature_c)} °C`,
    power,
    peer.route && `Link: ${peer.relay ? `relayed by ${peer.relay}` : peer.route}`,
    peer.route && `Traffic: ${formatBytes(peer.bytes_in)} in, ${formatBytes(peer.bytes_out)} out`,
    peer.round_trip_s !== null && !peer.me && `Ping: ${(1000 * peer.round_trip_s).toFixed(1)} ms`,
    peer.person && `Owner: ${peer.person}`,
  ].filter(Boolean);
}
