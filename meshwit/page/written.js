// The files that a job has written in its working folder, with downloads if that is the copy of an upload.

import { h } from './elements.js';
import { button } from './parts.js';
import { ApiError, callApi, hasAccessLevel, saveFile } from './peer.js';
import { formatBytes, formatCount, formatNumber, listSome } from './texts.js';

const ROWS_MAX = 200;

/** Asks for them; null for a link that may not see this device's files. */
export const listWritten = async (id) =>
  hasAccessLevel('look') || hasAccessLevel('steer') ? null : callApi(`jobs/${encodeURIComponent(id)}/written`);

/** Asks for a new address each time, since a ticket ends when the peer stops. */
async function save(id, choose) {
  const address = choose(await listWritten(id));
  if (!address) throw new ApiError(409, { message: 'That file is no longer stored.' });
  saveFile(`..${address}`);
}

/** `written` comes from `listWritten`, `reported` is the job's `written` event, and `place` its working folder. */
export function writtenSection(id, written, reported, place) {
  const heading = (action) => h('div.heading', null, h('h2', null, 'Written files'), h('p.actions', null, action));
  if (!written?.files.length) {
    if (!reported || written?.folder) return null;
    const more = reported.count > reported.paths.length ? `, ${formatCount(reported.count, 'file')} in all` : '';
    const text = `The script wrote ${listSome(reported.paths)}${more}, in ${place}.`;
    return h('section', { key: 'written' }, heading(null), h('p.folder', null, text));
  }
  const { folder, files } = written;
  const row = ({ path, size }) =>
    h(
      'li',
      { key: path },
      button(`Save ${path}`, () => save(id, (now) => now.files.find((file) => file.path === path)?.address)),
      h('span.quiet', null, ` ${formatBytes(size)}`),
    );
  return h(
    'section',
    { key: 'written' },
    heading(button('Save all as ZIP', () => save(id, (now) => now.files.length && now.archive))),
    h(
      'p.quiet.folder',
      null,
      'They stay in ',
      h('code', null, folder),
      ' while this job is listed. To copy them: ',
      h('code', null, `meshwit result ${id} --out FOLDER`),
    ),
    h('ul.written', null, files.slice(0, ROWS_MAX).map(row)),
    files.length > ROWS_MAX ? h('p.quiet', null, `The ZIP file has all ${formatNumber(files.length)}.`) : null,
  );
}
