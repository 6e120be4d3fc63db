// The People view: roles, shares, usage and other meshes.

import { h } from './elements.js';
import { balancesSection, lendingSection } from './exchange.js';
import { button } from './parts.js';
import { callApi, hasAccessLevel, isOwner, poll } from './peer.js';
import { choiceField, numberField, table } from './tables.js';
import { listSome } from './texts.js';

const ROLES = ['admin', 'member', 'guest', 'viewer'];
const GROUPS = { person: 'Person', job: 'Job', day: 'Day', device: 'Device' };
const DAYS = 30;
const ROWS_MAX = 200;

export function peopleView(redraw) {
  let known = null;
  let usage = null;
  let [credit, lent] = [[], []];
  let by = 'person';

  async function refresh() {
    known = await callApi('people');
    redraw();
    if (hasAccessLevel('look')) return;
    const since = new Date(Date.now() - DAYS * 86400e3).toISOString().slice(0, 10);
    usage = { by, rows: await callApi('usage', { by: [by], since }) };
    if (isOwner())
      [credit, lent] = await Promise.all(['credit', 'lending'].map((name) => callApi(name).catch(() => [])));
    redraw();
  }
  const stop = poll(5000, refresh);

  function row(person, isAdmin) {
    const set = (change) => callApi('people/set', { name: person.id, ...change }).then(refresh);
    const name = [person.name, person.me ? h('span.quiet', null, ' you') : null];
    const hasLink = person.links.length > 0;
    const devices = hasLink
      ? `link on ${person.links.join(', ')}`
      : listSome(person.devices.map((device) => `${device.name}${device.online ? '' : ' (offline)'}`));
    if (!isAdmin) return [person.id, name, person.role, devices, person.weight, person.slots_max || 'none'];
    const roles = [...new Set([...ROLES, person.role])];
    const question = `Remove ${person.name} and their ${hasLink ? 'link' : 'devices'}? Their unfinished jobs are cancelled.`;
    return [
      person.id,
      name,
      choiceField(`Role of ${person.name}`, person.role, roles, (role) => set({ role }), redraw, hasLink),
      devices,
      numberField(`Weight of ${person.name}`, person.weight, (weight) => set({ weight }), redraw, 'any'),
      numberField(`Slot limit of ${person.name}`, person.slots_max || '', (limit) => set({ slots_max: limit }), redraw),
      person.me ? null : button('Remove', () => callApi('people/remove', { name: person.id }), { redraw, question }),
    ];
  }

  function regroup(event) {
    by = event.target.value;
    refresh().catch(() => {}); // the header shows a lost connection
  }

  const usageTable = () =>
    h(
      'section',
      { key: 'usage' },
      h(
        'div.heading',
        null,
        h('h2', null, `Usage in the last ${DAYS} days`),
        h(
          'p.actions',
          null,
          h(
            'select',
            { 'aria-label': 'Group usage by', onchange: regroup },
            Object.keys(GROUPS).map((group) => h('option', { value: group }, `by ${group}`)),
          ),
        ),
      ),
      table(
        'Usage',
        [GROUPS[usage.by], 'Device hours', 'Weighted by score'],
        usage.rows
          .slice(0, ROWS_MAX)
          .map((entry, at) => [
            at,
            entry.title || entry[usage.by],
            entry.device_hours.toFixed(2),
            entry.weighted_hours.toFixed(2),
          ]),
      ),
      usage.rows.length > ROWS_MAX ? h('p.quiet', null, 'meshwit usage lists all rows.') : null,
    );

  function renderPage() {
    if (!known) return h('p.empty', null, 'Loading…');
    const isAdmin = !hasAccessLevel('look') && known.some((person) => person.me && person.role === 'admin');
    const headers = ['Name', 'Role', 'Devices', 'Weight', 'Slot limit', ...(isAdmin ? ['Actions'] : [])];
    return [
      h(
        'div.heading',
        { key: 'heading' },
        h('h1', null, 'People'),
        isOwner() ? h('a', { href: '#/devices' }, 'Invite someone') : null,
      ),
      table(
        'People and roles',
        headers,
        known.map((person) => row(person, isAdmin)),
      ),
      usage ? usageTable() : null,
      balancesSection(credit),
      lendingSection(lent, redraw, refresh),
    ];
  }

  return { stop, draw: renderPage };
}
