// Tables that scroll sideways on a narrow screen, or stack their cells inside `.stacked`; and number fields for their cells.

import { h } from './elements.js';
import { doing } from './parts.js';

/** Each row is its key followed by its cells. The first cell is the row's header. */
export const table = (label, heads, rows) =>
  h(
    'div.table',
    { key: label, role: 'region', 'aria-label': label, tabindex: 0 },
    h(
      'table',
      null,
      h(
        'thead',
        null,
        h(
          'tr',
          null,
          heads.map((each) => h('th', { scope: 'col' }, each)),
        ),
      ),
      h(
        'tbody',
        null,
        rows.map(([key, first, ...cells]) =>
          h(
            'tr',
            { key },
            h('th', { scope: 'row', 'data-label': heads[0] }, first),
            cells.map((each, at) => h('td', { 'data-label': heads[at + 1] }, each)),
          ),
        ),
      ),
    ),
  );

/** Sends a field's new value when the user leaves it. After a refusal it shows the old one again. */
export const saving = (value, save, redraw) =>
  doing(async ({ target }) => {
    try {
      await save(target.value);
    } catch (reason) {
      target.value = value;
      throw reason;
    }
  }, redraw);

export const numberField = (label, value, save, redraw) =>
  h('input.number', {
    key: `${label} ${value}`,
    type: 'number',
    step: 'any',
    value,
    'aria-label': label,
    onchange: saving(value, (text) => save(Number(text)), redraw),
  });
