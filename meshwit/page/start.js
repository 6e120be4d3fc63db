// The Start view: a form for an uploaded scene, or a script editor with live diagnostics, a parameter form and a plan preview.

import { h } from './elements.js';
import { lostNotice, parameterField, requestFields } from './parameters.js';
import { button, showNotification } from './parts.js';
import { ApiError, callApi, hasAccessLevel } from './peer.js';
import { Upload } from './upload.js';

const EXAMPLE = `Job:Main(Int:n = 100)
{
    IntCollection:squares = Grid.ForEach(x in Int.Range(0, n)) => x * x;
}
`;

/** The peer accepts a little more in one request. */
const REQUEST_BYTES_MAX = 65000;
const SCRIPT_BYTES_MAX = 60000;

const BORROWING = [
  ['', 'No'],
  ['sample', 'Yes, and verify a sample'],
  ['all', 'Yes, and verify everything'],
  ['unchecked', 'Yes, even if results cannot be checked'],
];

const CHECK_AGAIN_MS = 1000;

/** The current draft, kept when switching views. `entries` are those of `parameters.js`. */
let draft = { text: '', filename: 'script.wit', job: '', entries: new Map(), folder: '', number: 0 };

/** Replaces the draft with a script from a file or an earlier job. */
export function setDraft(found) {
  draft = { job: '', entries: new Map(), folder: '', ...found, number: draft.number + 1 };
}

export function startView(redraw) {
  let checked = null;
  let plan = null;
  let timer = 0;
  let isStopped = false;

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
      try {
        checked = text.trim() ? await callApi('check', { text, filename }) : null;
      } catch (reason) {
        if (!(reason instanceof ApiError || isStopped)) check(CHECK_AGAIN_MS); // the peer may be restarting
      }
      redraw();
    }, delay);
  }
  check(0);

  /** Takes a scene, a script, or files for the script that is open. */
  async function open({ target }) {
    const upload = new Upload(target.files);
    const isFolder = target.webkitdirectory;
    target.value = '';
    const [[script], [scene]] = [upload.paths('.wit'), upload.paths('.blend')];
    const file = upload.files.get(script);
    if (file?.size > SCRIPT_BYTES_MAX) showNotification(`${script} is too long for the browser.`, 'Use meshwit run.');
    else if (file)
      setDraft({
        text: await file.text(),
        filename: file.name,
        upload: isFolder || upload.files.size > 1 ? upload : null,
      });
    else if (upload.files.size) change({ upload, scene });
    check(0);
    redraw();
  }

  function useExample() {
    setDraft({ text: EXAMPLE, filename: 'squares.wit' });
    check(0);
  }

  /** The fields `queue` and `typed` of a request. The peer parses what was typed, as for the command line. */
  function optionFields() {
    const { title = '', priority = '', at = '', borrow = '' } = draft;
    return {
      queue: {
        title,
        at: at.trim(),
        borrow: Boolean(borrow),
        verify_all: borrow === 'all',
        keep_unchecked: borrow === 'unchecked',
      },
      typed: { priority, zone: Intl.DateTimeFormat().resolvedOptions().timeZone ?? '' },
    };
  }

  async function submitRender() {
    const upload = await draft.upload.send(redraw);
    showNotification('Reading the scene…');
    const { scene: path, frames = '', percent = '' } = draft;
    const id = await callApi('render', { upload, path, frames, typed_percent: percent, ...optionFields() });
    change({ upload: null, scene: null, borrow: '' });
    location.hash = `#/jobs/${encodeURIComponent(id)}`;
    return 'The scene is submitted.';
  }

  const buildRequest = async () => {
    const { text, filename, folder, earlier = '', earlierUpload = '' } = draft;
    checked = await callApi('check', { text, filename }); // the form may be older than the last keystroke
    const request = {
      text,
      filename,
      job: selectedJob()?.name ?? '',
      ...requestFields(selectedJob(), draft.entries),
      earlier,
      folder,
      ...optionFields(),
    };
    if (new Blob([JSON.stringify(request)]).size > REQUEST_BYTES_MAX)
      throw new ApiError(413, {
        message: 'The script and the typed values are too long for the browser.',
        hint: 'Upload long values as files, or use meshwit run.',
      });
    return { ...request, upload: (await draft.upload?.send(redraw)) ?? earlierUpload };
  };
  const selectedJob = () => checked?.jobs.find((job) => job.name === draft.job) ?? checked?.jobs[0];

  async function submit() {
    const id = await callApi('start', await buildRequest());
    change({ borrow: '' });
    location.hash = `#/jobs/${encodeURIComponent(id)}`;
  }

  function editor() {
    const lines = draft.text.split('\n').length;
    const severities = new Map(checked?.diagnostics.map((diagnostic) => [diagnostic.line, diagnostic.severity]));
    return h(
      'div.editor',
      { key: 'editor' },
      h(
        'ol',
        { 'aria-hidden': 'true' },
        Array.from({ length: lines }, (_, place) => h('li', { class: severities.get(place + 1) ?? null })),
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
            .map((diagnostic) =>
              h(
                `li.${diagnostic.severity}`,
                null,
                h('b', null, `Line ${diagnostic.line}: `),
                diagnostic.message,
                diagnostic.help ? h('small', null, diagnostic.help) : null,
              ),
            ),
        )
      : null;

  const option = (title, name, placeholder) =>
    h(
      'label',
      { key: `${draft.number} ${name}` },
      h('span', null, title),
      h('input', {
        type: 'text',
        value: draft[name] ?? '',
        placeholder,
        oninput: (event) => change({ [name]: event.target.value }),
      }),
    );

  function uploadStatus() {
    if (draft.upload) return draft.upload.draw();
    if (draft.earlierUpload) return h('p.quiet', { key: 'earlier' }, 'It starts with the same files as before.');
    const lost = 'The uploaded files are not stored on this device any more. Open them again.';
    return draft.isUploadLost ? h('p.notice', { key: 'lost', role: 'alert' }, lost) : null;
  }

  const borrowFields = () => [
    h(
      'label',
      { key: `${draft.number} borrow` },
      h('span', null, 'Borrow from other meshes'),
      h(
        'select',
        { onchange: (event) => change({ borrow: event.target.value }) },
        BORROWING.map(([value, label]) => h('option', { value, selected: value === (draft.borrow ?? '') }, label)),
      ),
    ),
    draft.borrow
      ? h(
          'p',
          { key: 'disclosure', role: 'status' },
          'People outside your mesh can read and keep this work and its results. ',
          draft.scene ? 'All uploaded files leave the mesh.' : 'Plan lists the files that would leave.',
        )
      : null,
  ];

  const queueFields = () => [
    option('Title', 'title', ''),
    option('Priority', 'priority', '0'),
    option('Not before', 'at', '22:00'),
    hasAccessLevel('steer') ? null : borrowFields(),
  ];

  const sceneForm = () =>
    h(
      'form',
      { key: 'scene', onsubmit: (event) => event.preventDefault() },
      h(
        'label',
        null,
        h('span', null, 'Scene'),
        h(
          'select',
          { key: draft.upload.id, onchange: (event) => change({ scene: event.target.value }) },
          draft.upload
            .paths('.blend')
            .map((path) => h('option', { value: path, selected: path === draft.scene }, path)),
        ),
      ),
      option('Frames', 'frames', 'those of the scene, or 10-50,80'),
      option('Size in percent', 'percent', '100'),
      queueFields(),
      h(
        'p.actions',
        null,
        button('Render', submitRender, { redraw, kind: 'strong' }),
        button('Back', () => change({ upload: null, scene: null }), { redraw }),
      ),
    );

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
      lostNotice(job, draft.entries),
      job.parameters.map((parameter) =>
        parameterField(parameter, draft.entries, `${draft.number} ${job.name} ${parameter.name}`, change),
      ),
      hasAccessLevel('steer') ? null : option('Working folder', 'folder', 'none'),
      queueFields(),
      h(
        'p.actions',
        null,
        button('Start', submit, { redraw, kind: 'strong' }),
        button(
          'Plan',
          async () => {
            plan = await callApi('plan', await buildRequest());
          },
          { redraw },
        ),
      ),
      plan ? h('pre.plan', null, plan.join('\n')) : null,
    );
  }

  function renderPage() {
    const job = selectedJob();
    return [
      h(
        'div.heading',
        { key: 'heading' },
        h('h1', null, 'Start a job'),
        h(
          'p.actions',
          null,
          draft.text || draft.scene ? null : button('Use the example', useExample, { redraw }),
          h(
            'label.file-choice',
            { key: 'files' },
            'Open a script or scene',
            h('input', { type: 'file', multiple: true, onchange: open }),
          ),
          h(
            'label.file-choice',
            { key: 'folder' },
            'Open a folder',
            h('input', { type: 'file', webkitdirectory: true, onchange: open }),
          ),
        ),
      ),
      uploadStatus(),
      draft.scene ? sceneForm() : [editor(), diagnostics(), job ? form(job) : null],
    ];
  }

  function stop() {
    isStopped = true;
    clearTimeout(timer);
  }

  return { draw: renderPage, stop };
}
