// Job output: the latest lines, and a search that runs on the peer, which keeps more lines than the page.

import { h } from './elements.js';
import { JobStory } from './job_story.js';
import { follow } from './peer.js';
import { formatCount, formatTimeWithSeconds } from './texts.js';

const SHOWN_CHARS = 65536;
const BLOCK_LINES = 50;
/** Delay between the last keystroke and the search. */
const PAUSE_MS = 300;

/** `isOver` returns whether the job has ended. */
export function outputSection(redraw, job, names, isOver) {
  let found = null;
  let searches = 0;
  let timer = 0;
  let stopSearch = () => {};

  function search(query) {
    stopSearch();
    found = query ? new JobStory(names) : null;
    searches += 1;
    if (query) {
      const matches = found;
      const onEvent = (event) => {
        matches.apply(event);
        redraw();
      };
      const options = { onEvent, isOver, onConnection: redraw, search: query };
      stopSearch = follow(`jobs/${encodeURIComponent(job)}/events`, options);
    }
    redraw();
  }

  function onSearchInput(event) {
    const query = event.target.value.trim();
    clearTimeout(timer);
    timer = setTimeout(() => search(query), PAUSE_MS);
  }

  /** Renders the latest lines of the output or of the search results. */
  function draw(story, started) {
    const { lines, lineCount } = found ?? story;
    const shown = latestLines(lines);
    const earlier = lineCount - shown.length;
    return h(
      'section',
      { key: 'output' },
      h(
        'div.heading',
        null,
        h('h2', null, 'Output'),
        h('input', {
          type: 'search',
          placeholder: 'Search the output',
          'aria-label': 'Search the output',
          oninput: onSearchInput,
        }),
      ),
      h(
        'pre.output',
        { tabindex: 0 },
        earlier ? h('i', { key: 'earlier' }, `${formatCount(earlier, 'earlier line')} omitted\n`) : null,
        found && !lineCount ? h('i', { key: 'none' }, 'No matching lines\n') : null,
        groupIntoBlocks(shown).map((block) => {
          const key = Math.floor(block[0].number / BLOCK_LINES);
          return h('span', { key, keep: `${searches} ${block[0].number} ${block.at(-1).number}` }, () =>
            block.map((line) => [
              h('span.source', null, `${formatTimeWithSeconds(started + line.at)} ${line.source}`),
              ` ${line.text}\n`,
            ]),
          );
        }),
      ),
    );
  }

  return {
    draw,
    stop: () => {
      clearTimeout(timer);
      stopSearch();
    },
  };
}

function latestLines(lines) {
  let room = SHOWN_CHARS;
  let first = lines.length;
  while (first > 0 && room > 0) {
    first -= 1;
    room -= lines[first].text.length + 20;
  }
  return lines.slice(first);
}

/** Groups lines into fixed blocks, so that only the last block changes as lines arrive. */
function groupIntoBlocks(lines) {
  const found = new Map();
  for (const line of lines) {
    const key = Math.floor(line.number / BLOCK_LINES);
    if (!found.has(key)) found.set(key, []);
    found.get(key).push(line);
  }
  return [...found.values()];
}
