// The People view: roles, shares, usage and other meshes.

import { h } from './elements.js';
import { balances, lending } from './exchange.js';
import { button } from './parts.js';
import { ask, every, isOwners, may } from './peer.js';
import { numberField, saving, table } from './tables.js';
import { listSome } from './texts.js';

const ROLES = ['admin', 'member', 'guest', 'viewer'];
const GROUPS = { person: 'Person', job: 'Job', day: 'Day', device: 'Device' };
const DAYS = 30;
const ROWS_MAX = 200;

export function people(redraw) {
  let known = null;
  let usage = null;
  let [credit, lent] = [[], []];
  let by = 'person';

  async function look() {
    known = await ask('people');
    redraw();
    if (may('look')) return;
    const since = new Date(Date.now() - DAYS * 86400e3).toISOString().slice(0, 10);
    usage = { by, rows: await ask('usage', { by: [by], since }) };
    if (isOwners()) [credit, lent] = await Promise.all(['credit', 'lending'].map((name) => ask(name).catch(() => [])));
    redraw();
  }
  const stop = every(5000, look);

  function row(person, isAdmin) {
    const set = (change) => ask('people/set', { name: person.id, ...change }).then(look);
    const name = [person.name, person.me ? h('span.quiet', null, ' you') : null];
    const hasLink = person.links.length > 0;
    const devices = hasLink
      ? `link on ${person.links.join(', ')}`
      : listSome(person.devices.map((device) => `${device.name}${device.online ? '' : ' (offline)'}`));
    if (!isAdmin) return [person.id, name, person.role, devices, person.weight, person.slots_max || 'none'];
    const question = `Remove ${person.name} and their ${hasLink ? 'link' : 'devices'}? Their unfinished jobs are cancelled.`;
    return [
      person.id,
      name,
      h(
        'select',
        {
          key: person.role,
          disabled: hasLink,
          'aria-label': `Role of ${person.name}`,
          onchange: saving(person.role, (role) => set({ role }), redraw),
        },
        [...new Set([...ROLES, person.role])].map((each) => h('option', { selected: each === person.role }, each)),
      ),
      devices,
      numberField(`Weight of ${person.name}`, person.weight, (weight) => set({ weight }), redraw),
      numberField(`Slot limit of ${person.name}`, person.slots_max || '', (most) => set({ slots_max: most }), redraw),
      person.me ? null : button('Remove', () => ask('people/remove', { name: person.id }), { redraw, question }),
    ];
  }

  function regroup(event) {
    by = event.target.value;
    look().catch(() => {}); // the header shows a lost connection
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
            Object.keys(GROUPS).map((each) => h('option', { value: each }, `by ${each}`)),
          ),
        ),
      ),
      table(
        'Usage',
        [GROUPS[usage.by], 'Device hours', 'Weighted by score'],
        usage.rows
          .slice(0, ROWS_MAX)
          .map((each, at) => [
            at,
            each.title || each[usage.by],
            each.device_hours.toFixed(2),
            each.weighted_hours.toFixed(2),
          ]),
      ),
      usage.rows.length > ROWS_MAX ? h('p.quiet', null, 'meshwit usage lists all rows.') : null,
    );

  function page() {
    if (!known) return h('p.empty', null, 'Loading…');
    const isAdmin = !may('look') && known.some((each) => each.me && each.role === 'admin');
    const heads = ['Name', 'Role', 'Devices', 'Weight', 'Slot limit', ...(isAdmin ? ['Actions'] : [])];
    return [
      h(
        'div.heading',
        { key: 'heading' },
        h('h1', null, 'People'),
        h('a.steers', { href: '#/devices' }, 'Invite someone'),
      ),
      table(
        'People and roles',
        heads,
        known.map((each) => row(each, isAdmin)),
      ),
      usage ? usageTable() : null,
      balances(credit),
      lending(lent, redraw, look),
    ];
  }

  return { stop, draw: page };
}
