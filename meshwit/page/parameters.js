// The parameter fields of the Start view. The peer parses all text, and keeps the values of an earlier job itself.

import { h } from './elements.js';

const TYPE_LABELS = new Map([
  ['Blob', 'file'],
  ['BlobCollection', 'files'],
]);

/**
 * The entries of a form for an earlier job's values, by name. An entry has `text`, which may be empty; `isKept`, if the
 * earlier value counts instead; or only `isLost`. A parameter without an entry has its default.
 */
export const entriesOf = (values) =>
  new Map(
    values.map(({ name, is_kept: isKept, text, summary }) => [
      name,
      { isKept, text, summary, isLost: !isKept && text === null },
    ]),
  );

/** The fields `parameters` and `kept` of a request. */
export function requestFields(job, entries) {
  const given = (job?.parameters ?? []).map(({ name }) => [name, entries.get(name)]).filter(([, entry]) => entry);
  return {
    parameters: Object.fromEntries(
      given.filter(([, entry]) => !entry.isKept && !entry.isLost).map(([name, entry]) => [name, entry.text]),
    ),
    kept: given.filter(([, entry]) => entry.isKept).map(([name]) => name),
  };
}

/** Names the parameters whose earlier values are unknown, until they are entered. */
export function lostNotice(job, entries) {
  const lost = job.parameters.map(({ name }) => name).filter((name) => entries.get(name)?.isLost);
  if (!lost.length) return null;
  const text = `These values are no longer stored: ${lost.join(', ')}. Enter them again, or their defaults count.`;
  return h('p.notice', { key: 'lost', role: 'alert' }, text);
}

function placeholderOf(parameter, entry) {
  if (entry?.isKept && entry.text === null) return `as before: ${entry.summary}`;
  if (entry?.text === '') return 'empty text';
  if (parameter.type === 'String' && parameter.is_required) return '';
  return parameter.usage.replace(/^= /, '').replace(/^"(.+)"$/, '$1');
}

/** `onChange` is called after an entry has changed. */
export function parameterField(parameter, entries, key, onChange) {
  const { name, type } = parameter;
  const entry = entries.get(name);
  const set = (text) => {
    if (text === null) entries.delete(name);
    else entries.set(name, { text });
    onChange();
  };
  const isText = type === 'String';
  const isGiven = entry && !entry.isLost;
  const note = `${TYPE_LABELS.get(type) ?? type}${parameter.is_required ? ', required' : ''}`;
  return h(
    'div.parameter',
    { key },
    h(
      'label',
      null,
      h('span', null, name, h('small', null, ` ${note}`)),
      // Unlike an input, a text area keeps line breaks.
      h(isText ? 'textarea' : 'input', {
        type: isText ? null : 'text',
        rows: isText ? 1 : null,
        name,
        current: entry?.text ?? '',
        placeholder: placeholderOf(parameter, entry),
        oninput: ({ target }) => set(target.value || null),
      }),
    ),
    isGiven || isText
      ? h(
          'button',
          {
            type: 'button',
            title: isGiven ? `Leave out ${name}` : `Make ${name} empty`,
            onclick: () => set(isGiven ? null : ''),
          },
          isGiven ? 'Reset' : 'Set empty',
        )
      : null,
  );
}
