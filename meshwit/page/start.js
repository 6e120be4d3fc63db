// The Start view: a script editor with live diagnostics, a parameter form and a plan preview.

import { h } from './elements.js';
import { button } from './parts.js';
import { ask } from './peer.js';

const EXAMPLE = `Job:Main(Int:n = 100)
{
    IntCollection:squares = Grid.ForEach(x in Int.Range(0, n)) => x * x;
}
`;

const TYPE_LABELS = new Map([
  ['Blob', 'file'],
  ['BlobCollection', 'files'],
]);

/** The current draft, kept when switching views. */
let draft = { text: '', filename: 'script.wit', job: '', parameters: {}, folder: '', number: 0 };

/** Replaces the draft with a script from a file or an earlier job. */
export function fill(found) {
  draft = { job: '', parameters: {}, folder: '', ...found, number: draft.number + 1 };
}

export function start(redraw) {
  let checked = null;
  let plan = null;
  let timer = 0;

  function change(changes) {
    Object.assign(draft, changes);
    plan = null;
    redraw();
  }

  /** Checks the script on the peer, shortly after the last keystroke. */
  function check(delay) {
    clearTimeout(timer);
    timer = setTimeout(async () => {
      const { text, filename } = draft;
      checked = text.trim() ? await ask('check', { text, filename }).catch(() => checked) : null;
      redraw();
    }, delay);
  }
  check(0);

  async function open(event) {
    const [file] = event.target.files;
    if (!file) return;
    fill({ text: await file.text(), filename: file.name });
    check(0);
    redraw();
  }

  const asked = () => {
    const { text, filename, folder } = draft;
    const job = chosen()?.name ?? '';
    const names = new Set(chosen()?.parameters.map((each) => each.name));
    const parameters = Object.fromEntries(
      Object.entries(draft.parameters).filter(([name, value]) => names.has(name) && value !== ''),
    );
    return { text, filename, job, parameters, folder };
  };
  const chosen = () => checked?.jobs.find((each) => each.name === draft.job) ?? checked?.jobs[0];

  async function begin() {
    const id = await ask('start', asked());
    location.hash = `#/jobs/${encodeURIComponent(id)}`;
  }

  function editor() {
    const lines = draft.text.split('\n').length;
    const faults = new Map(checked?.diagnostics.map((each) => [each.line, each.severity]));
    return h(
      'div.editor',
      { key: 'editor' },
      h(
        'ol',
        { 'aria-hidden': 'true' },
        Array.from({ length: lines }, (_, place) => h('li', { class: faults.get(place + 1) ?? null })),
      ),
      h(
        'textarea',
        {
          key: `text${draft.number}`,
          spellcheck: 'false',
          wrap: 'off',
          rows: Math.max(10, lines + 1),
          placeholder: EXAMPLE,
          'aria-label': 'Script',
          oninput: (event) => {
            change({ text: event.target.value });
            check(250);
          },
        },
        draft.text,
      ),
    );
  }

  const diagnostics = () =>
    checked?.diagnostics.length
      ? h(
          'ul.faults',
          { key: 'faults', 'aria-live': 'polite' },
          checked.diagnostics
            .slice(0, 20)
            .map((each) =>
              h(
                `li.${each.severity}`,
                null,
                h('b', null, `Line ${each.line}: `),
                each.message,
                each.help ? h('small', null, each.help) : null,
              ),
            ),
        )
      : null;

  const field = (title, value, hint, oninput, key) =>
    h('label', { key }, h('span', null, title), h('input', { type: 'text', value, placeholder: hint, oninput }));

  function form(job) {
    return h(
      'form',
      { key: 'form', onsubmit: (event) => event.preventDefault() },
      checked.jobs.length > 1
        ? h(
            'label',
            { key: 'job' },
            h('span', null, 'Job'),
            h(
              'select',
              { key: `job${draft.number}`, onchange: (event) => change({ job: event.target.value }) },
              checked.jobs.map(({ name }) => h('option', { value: name, selected: name === job.name }, name)),
            ),
          )
        : null,
      job.parameters.map((each) =>
        field(
          [
            each.name,
            h('small', null, ` ${TYPE_LABELS.get(each.type) ?? each.type}${each.is_required ? ', required' : ''}`),
          ],
          draft.parameters[each.name] ?? '',
          each.type === 'String' && each.is_required ? '' : each.usage.replace(/^= /, '').replace(/^"(.*)"$/, '$1'),
          (event) => change({ parameters: { ...draft.parameters, [each.name]: event.target.value } }),
          `${draft.number} ${job.name} ${each.name}`,
        ),
      ),
      field(
        'Working folder',
        draft.folder,
        'none',
        (event) => change({ folder: event.target.value }),
        `${draft.number} folder`,
      ),
      h(
        'p.actions',
        null,
        button('Start', begin, { redraw, kind: 'strong' }),
        button(
          'Plan',
          async () => {
            plan = await ask('plan', asked());
          },
          { redraw },
        ),
      ),
      plan ? h('pre.plan', null, plan.join('\n')) : null,
    );
  }

  function page() {
    const job = chosen();
    return [
      h(
        'div.heading',
        { key: 'heading' },
        h('h1', null, 'Start a job'),
        h('label.file-choice', null, 'Open a script', h('input', { type: 'file', accept: '.wit', onchange: open })),
      ),
      editor(),
      diagnostics(),
      job ? form(job) : null,
    ];
  }

  return { draw: page, stop: () => clearTimeout(timer) };
}
