// Job output: the latest lines, and a search that runs on the peer, which keeps more lines than the page.

import { h } from './elements.js';
import { JobStory } from './job_story.js';
import { follow } from './peer.js';
import { clockWithSeconds, count } from './texts.js';

const SHOWN_CHARS = 65536;
const BLOCK_LINES = 50;
/** Delay between the last keystroke and the search. */
const PAUSE_MS = 300;

export function output(redraw, job, names) {
  let found = null;
  let searches = 0;
  let timer = 0;
  let stopSearch = () => {};

  function search(words) {
    stopSearch();
    found = words ? new JobStory(names) : null;
    searches += 1;
    if (words) {
      const matches = found;
      const onEvent = (event) => {
        matches.tell(event);
        redraw();
      };
      const options = { onEvent, onEnd: () => redraw(), onConnection: redraw, search: words };
      stopSearch = follow(`jobs/${encodeURIComponent(job)}/events`, options);
    }
    redraw();
  }

  function typed(event) {
    const words = event.target.value.trim();
    clearTimeout(timer);
    timer = setTimeout(() => search(words), PAUSE_MS);
  }

  /** Renders the latest lines of the output or of the search results. */
  function draw(story, started) {
    const { lines, said } = found ?? story;
    const shown = latest(lines);
    const earlier = said - shown.length;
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
          oninput: typed,
        }),
      ),
      h(
        'pre.output',
        { tabindex: 0 },
        earlier ? h('i', { key: 'earlier' }, `${count(earlier, 'earlier line')} omitted\n`) : null,
        found && !said ? h('i', { key: 'none' }, 'No matching lines\n') : null,
        blocks(shown).map((block) => {
          const key = Math.floor(block[0].number / BLOCK_LINES);
          return h('span', { key, keep: `${searches} ${block[0].number} ${block.at(-1).number}` }, () =>
            block.map((each) => [
              h('span.source', null, `${clockWithSeconds(started + each.at)} ${each.source}`),
              ` ${each.text}\n`,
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

function latest(lines) {
  let room = SHOWN_CHARS;
  let first = lines.length;
  while (first > 0 && room > 0) {
    first -= 1;
    room -= lines[first].text.length + 20;
  }
  return lines.slice(first);
}

/** Groups lines into fixed blocks, so that only the last block changes as lines arrive. */
function blocks(lines) {
  const found = new Map();
  for (const line of lines) {
    const key = Math.floor(line.number / BLOCK_LINES);
    if (!found.has(key)) found.set(key, []);
    found.get(key).push(line);
  }
  return [...found.values()];
}
