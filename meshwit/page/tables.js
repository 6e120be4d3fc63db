// Tables that scroll sideways on a narrow screen, or stack their cells inside `.stacked`; and fields that save their value.

import { h } from './elements.js';
import { showFailure, showNotification } from './parts.js';

/** Each row is its key followed by its cells. The first cell is the row's header. */
export const table = (label, headers, rows) =>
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
          headers.map((header) => h('th', { scope: 'col' }, header)),
        ),
      ),
      h(
        'tbody',
        null,
        rows.map(([key, first, ...cells]) =>
          h(
            'tr',
            { key },
            h('th', { scope: 'row', 'data-label': headers[0] }, first),
            cells.map((cell, index) => h('td', { 'data-label': headers[index + 1] }, cell)),
          ),
        ),
      ),
    ),
  );

/**
 * The properties of a field that saves a value once it is chosen: with the pointer, by Enter, or by leaving the field.
 * Other keys only step through values, although browsers report each as a change. Escape restores the saved value, and
 * so does a refusal.
 */
function savingProperties(current, save, redraw) {
  const restore = (field) => Object.assign(field, { value: field.current, isEdited: false });
  /** A step is reported before the timer fires. Alt and the space bar open a list, in which a change is a choice. */
  function noteKey({ target, altKey, key }) {
    target.isStepping = !altKey && key !== ' ';
    setTimeout(() => (target.isStepping = false));
  }
  async function commit(field) {
    if (!field.isEdited) return;
    field.isEdited = false;
    try {
      if (field.validity.valid) {
        const message = await save(field.value);
        if (typeof message === 'string' && message) showNotification(message);
      } else {
        showNotification(`${field.ariaLabel} must be a ${field.step === 'any' ? '' : 'whole '}number.`);
        restore(field);
      }
    } catch (reason) {
      restore(field);
      showFailure(reason);
    }
    redraw();
  }
  return {
    current,
    title: 'Enter saves, Escape restores',
    oninput: ({ target }) => (target.isEdited = true),
    onchange: ({ target }) => (target.isStepping ? null : commit(target)),
    onkeydown: (event) => {
      const field = event.target;
      noteKey(event);
      if (event.key === 'Escape' && field.isEdited) restore(field);
      if (event.key !== 'Enter' || !field.isEdited) return;
      event.preventDefault();
      commit(field);
    },
    onkeypress: noteKey,
    // A field also loses the focus when its window does, but then stays the active element.
    onblur: ({ target }) => (document.activeElement === target ? null : commit(target)),
  };
}

/** A list of `choices` that saves the chosen one. */
export const choiceField = (label, value, choices, save, redraw, disabled = false) =>
  h(
    'select',
    { key: label, disabled, 'aria-label': label, ...savingProperties(value, save, redraw) },
    choices.map((choice) => h('option', { key: choice }, choice)),
  );

/** A field that saves a whole number, or with the step `any` a fraction too. */
export const numberField = (label, value, save, redraw, step = 1) =>
  h('input.number', {
    key: label,
    type: 'number',
    step,
    'aria-label': label,
    ...savingProperties(value, (text) => save(Number(text)), redraw),
  });
