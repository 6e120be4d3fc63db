// Sections about other meshes: balances, lending, and what a job has borrowed.

import { h } from './elements.js';
import { button } from './parts.js';
import { ask } from './peer.js';
import { table } from './tables.js';
import { count, number } from './texts.js';

const section = (title, heads, rows, note) =>
  rows.length
    ? h('section', { key: title }, h('h2', null, title), table(title, heads, rows), note && h('p.quiet', null, note))
    : null;

export const balances = (credit) =>
  section(
    'Balances with other meshes',
    ['Mesh', 'Lent', 'Borrowed', 'Balance'],
    credit.map((each) => [
      each.party,
      each.name,
      ...[each.lent_hours, each.borrowed_hours, each.balance_hours].map((hours) => hours.toFixed(2)),
    ]),
    'In weighted device hours. With a positive balance, you have lent more than you have borrowed.',
  );

export const lending = (devices, redraw, reload) =>
  section(
    'Lending',
    ['Device', 'To', 'Hours', 'Status', 'Actions'],
    devices
      .filter((each) => each.terms.enabled)
      .map(({ id, name, terms, note, borrowers }) => [
        id,
        name,
        terms.to,
        terms.hours,
        note ||
          Object.entries(borrowers)
            .map(([mesh, tasks]) => `${count(tasks, 'task')} for ${mesh}`)
            .join(', ') ||
          'on offer',
        button('Stop lending', () => ask('lending/set', { terms: { enabled: false }, names: [name] }).then(reload), {
          redraw,
        }),
      ]),
  );

export const borrowed = (lenders) =>
  section(
    'Borrowed work',
    ['Lender', 'Items', 'Verified', 'Discarded', 'Notes'],
    [...lenders].map(([name, total]) => [
      name,
      name,
      ...[total.items, total.verified, total.discarded].map((each) => number(each)),
      [
        total.blocked && 'Blocked.',
        total.reason && `It ${total.reason}.`,
        total.unchecked && `Not checked, because it also varies in this mesh: ${total.unchecked}.`,
      ]
        .filter(Boolean)
        .join(' '),
    ]),
  );
