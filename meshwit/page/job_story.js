// Job state accumulated from events: steps, files, failures by cause and output.

/** Output lines to keep: about as many as are shown. */
const LINES_MAX = 1000;
/** Maximum number of failed items tracked per cause. */
const ITEMS_MAX = 10000;

export class JobStory {
  steps = new Map();
  /** Planned items per device, over all steps. */
  planned = new Map();
  causes = new Map();
  leftOut = new Map();
  /** Totals of the `borrowed` events, by lender. */
  lenders = new Map();
  lines = [];
  /** Blender's latest output for each item. It stays when `lines` overflows. */
  logs = new Map();
  lineCount = 0;
  line = 0;
  /** What the script waits for, and until when. */
  wait = null;
  /** Seconds between earlier ends of the job and its resumptions. */
  idle = 0;
  /** The event that names the files which the script wrote. */
  written = null;
  #lastAt = 0;

  /** `names` has `number(index)` and `item(index)` for items, `line(number)`, `hasOwnScript()` and `reword(message)`. */
  constructor(names) {
    this.names = names;
  }

  /** The running step, or the last one. */
  get running() {
    const all = [...this.steps.values()];
    return all.find((step) => step.done < step.total) ?? all.at(-1);
  }

  /** Applies the next event. */
  apply(event) {
    if (event.event === 'leader' && this.#lastAt) this.idle += Math.max(0, event.at - this.#lastAt);
    this.#lastAt = Math.max(this.#lastAt, event.at);
    switch (event.event) {
      case 'statement':
        this.line = event.line;
        this.wait = null;
        break;
      case 'step':
        for (const [name, share] of Object.entries(event.planned ?? {}))
          this.planned.set(name, (this.planned.get(name) ?? 0) + share * event.total);
        this.steps.set(event.step, {
          files: new Map(),
          done: 0,
          failed: 0,
          ...this.steps.get(event.step),
          ...event,
          number: event.step,
        });
        break;
      case 'progress':
        Object.assign(this.step(event), { ...event, number: event.step });
        break;
      case 'files':
        for (const file of event.files) this.step(event).files.set(file.item, file);
        break;
      case 'wait':
        this.wait = { text: event.text, until: event.at + event.duration_ms / 1000 };
        break;
      case 'output':
        if (event.code === 'program-log') this.logs.set(event.item, event.text);
        this.addLines(
          event,
          [event.item === null ? '' : this.names.number(event.item), event.peer && `at ${event.peer}`]
            .filter((part) => part !== null && part !== '')
            .join(' '),
          event.text,
        );
        break;
      case 'trace':
        this.addLines(event, this.names.line(event.line), event.text);
        break;
      case 'item-failed':
        this.fail(event);
        break;
      case 'left-out':
        for (const [name, reason] of Object.entries(event.peers)) this.leftOut.set(name, reason);
        break;
      case 'borrowed':
        if (event.lender) this.borrow(event);
        for (const note of Object.values(event.notes ?? {})) if (note) this.addLines(event, '', note);
        break;
      case 'warning':
        this.addLines(event, this.names.line(event.line), `${event.message}: ${event.help}`);
        break;
      case 'written':
        this.written = event;
        break;
      case 'rewritten':
        this.addLines(event, '', `written more than once, the last write wins: ${Object.keys(event.files).join(', ')}`);
        break;
      case 'earlier-run':
        this.addLines(
          event,
          '',
          `an interrupted run of this script may continue and write the same files: ${event.job}`,
        );
        break;
      case 'worker-died':
        this.addLines(event, event.peer, `a worker process died: ${event.cause}`);
        break;
      case 'leader':
        this.addLines(event, event.leader, 'continues the job');
        break;
      default:
    }
  }

  borrow(event) {
    const total = this.lenders.get(event.lender) ?? {};
    for (const name of ['items', 'verified', 'not_reproducible', 'discarded'])
      total[name] = (total[name] ?? 0) + event[name];
    for (const name of ['reason', 'blocked', 'unchecked']) total[name] ||= event[name];
    this.lenders.set(event.lender, total);
  }

  step({ step }) {
    if (!this.steps.has(step))
      this.steps.set(step, { number: step, activity: `Step ${step}`, files: new Map(), done: 0, total: 0, failed: 0 });
    return this.steps.get(step);
  }

  addLines({ at, item }, source, text) {
    for (const line of text.replace(/\n$/, '').split('\n')) {
      this.lines.push({ at, item, source, text: line, number: this.lineCount });
      this.lineCount += 1;
    }
    if (this.lines.length > LINES_MAX) this.lines.splice(0, this.lines.length - LINES_MAX);
  }

  /** Groups failures whose messages differ only in numbers. */
  fail({ failure, retried, ...event }) {
    const name = failure.item === null ? 'a call' : this.names.item(failure.item);
    const message = this.names.reword(failure.message);
    const key = `${failure.activity} ${failure.message.replace(/\d+/g, '#')}`;
    const cause = this.causes.get(key) ?? {
      key,
      message,
      items: new Set(),
      skipped: new Set(),
      count: 0,
      devices: new Set(),
      retried: 0,
      text: '',
    };
    if (!cause.items.has(failure.item)) {
      cause.count += 1;
      if (cause.items.size < ITEMS_MAX) cause.items.add(failure.item);
    }
    if (failure.peer) cause.devices.add(failure.peer);
    if (retried) cause.retried += 1;
    else if (cause.skipped.size < ITEMS_MAX) cause.skipped.add(failure.item);
    cause.text = [
      this.names.hasOwnScript() && failure.item_text && `${name}: ${failure.item_text}`,
      failure.traceback,
      failure.output,
    ]
      .filter(Boolean)
      .join('\n\n');
    this.causes.set(key, cause);
    this.addLines(
      { ...event, item: failure.item },
      failure.peer,
      `${name} failed: ${message}${retried ? '; retrying' : ''}`,
    );
  }
}
