"""`meshwit items`: list, watch, requeue and skip the items of a job."""

import codecs
import shutil
import sys
import time
from collections import Counter
from typing import Annotated, Final

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.job_names import JobName, find_job
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import format_duration, is_terminal, one_line, sanitize
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.errors import CommandError
from meshwit.peer.control.views import SCHEDULED, JobView
from meshwit.peer.protocol.items import (
    PAGE_ITEMS_MAX,
    STATUS_ORDER,
    ItemChange,
    ItemOutput,
    ItemPage,
    ItemQuery,
    ItemStatus,
    ItemView,
    OutputQuery,
    item_noun,
)

app = CommandLine()

POLL_S: Final = 0.3
SEEN_CHARS: Final = 8_000
"""This much of each stream is remembered as printed. It must exceed the tail that a leader keeps."""


@app.command()
def items(
    job: JobName,
    output: Annotated[int | None, Option(metavar="N", help="Print the end of this item's output so far.")] = None,
    follow: Annotated[bool, Option("--follow", "-f", help="With --output: continue until the item ends.")] = False,
    requeue: Annotated[
        int | None, Option(metavar="N", help="Start this item again, on another device if possible.")
    ] = None,
    skip: Annotated[int | None, Option(metavar="N", help="Skip this item; it counts as failed.")] = None,
    state: Annotated[ItemStatus | None, Option(help="List only the items in this state.")] = None,
    step: Annotated[int | None, Option(metavar="N", min=0, help="The step, if the job has several.")] = None,
    limit: Annotated[int, Option(metavar="N", min=1, max=PAGE_ITEMS_MAX, help="List at most N items.")] = 100,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """List a job's items with input, device, time and exit code; or watch, requeue or skip one.

    Frames have the scene's numbers. Runs of `meshwit each` count from 1, and other items from 0.
    """
    with report_errors(as_json), peer_for_jobs(home, on) as client:
        if sum(number is not None for number in (output, requeue, skip)) > 1:
            raise CommandError("--output, --requeue and --skip cannot be combined")
        if follow and (output is None or as_json):
            raise CommandError("--follow needs --output, and cannot be combined with --json")
        view = find_job(job, client)
        if view.state == SCHEDULED:
            raise CommandError(f"{view.label} has not started", f"see when it does: meshwit status {view.id}")
        if output is not None and follow:
            _follow_output(client, view, OutputQuery(output, step))
        elif output is not None:
            _show_output(client, view, OutputQuery(output, step), as_json=as_json)
        elif (number := skip if requeue is None else requeue) is not None:
            change = ItemChange("skip" if requeue is None else "requeue", number, step)
            message = client.call(f"jobs/{view.id}/steer-item", str, msgspec.to_builtins(change))
            print(msgspec.json.encode({"job": view.id, "message": message}).decode() if as_json else message)
        else:
            query = ItemQuery(state=state, step=step, limit=limit)
            page = client.call(f"jobs/{view.id}/items", ItemPage, msgspec.to_builtins(query))
            if as_json:
                print(msgspec.json.encode({"job": view.id, **msgspec.structs.asdict(page)}).decode())
            else:
                _show_page(page, item_noun(view.kind))


def _show_page(page: ItemPage, noun: str) -> None:
    headers = ("step", noun, "state", "device", "time", "exit", "input", "error")
    has_steps = page.steps > 1 or len({item.step for item in page.items}) > 1
    rows = [_cells(item, has_steps=has_steps) for item in page.items]
    if used := [column for column in range(len(headers)) if any(row[column] for row in rows)]:
        names, *cells = ([row[column] for column in used] for row in (headers, *rows))
        numeric = [name for name in names if name in ("step", noun, "time", "exit")]
        width = shutil.get_terminal_size().columns if is_terminal(sys.stdout) else None
        print("\n".join(format_table(names, cells, right=numeric, width=width)))
    counts = [f"{page.counts[state]:,} {state}" for state in STATUS_ORDER if state in page.counts]
    counts += [f"{page.unlisted:,} more have ended and are not listed"] if page.unlisted else []
    more = "; --state and --limit list the others" if sum(page.counts.values()) > len(rows) else ""
    print((", ".join(counts) or f"no {noun} is listed") + more, file=sys.stderr)


def _cells(item: ItemView, *, has_steps: bool) -> tuple[str, ...]:
    return (
        str(item.step) if has_steps else "",
        str(item.number),
        "overdue" if item.overdue else item.state,
        one_line(" and ".join(filter(None, (item.device, item.duplicate))), 60),
        "" if item.seconds is None else format_duration(item.seconds),
        "" if item.exit_code is None else str(item.exit_code),
        one_line(item.input, 80),
        "" if item.error == f"exit code {item.exit_code}" else one_line(item.error, 120),
    )


def _read(client: ControlClient, job: JobView, query: OutputQuery) -> ItemOutput:
    return client.call(f"jobs/{job.id}/item-output", ItemOutput, msgspec.to_builtins(query))


def _show_output(client: ControlClient, job: JobView, query: OutputQuery, *, as_json: bool) -> None:
    read = _read(client, job, query)
    text = (read.chunk.stdout + read.chunk.stderr).decode(errors="replace") if read.chunk else read.tail
    if as_json:
        print(msgspec.json.encode({"job": job.id, "item": read.item, "output": text}).decode())
    else:
        _write(text)
        _show_state(job, read.item)


def _follow_output(client: ControlClient, job: JobView, query: OutputQuery) -> None:
    seen = ["", ""]
    decoders = [codecs.getincrementaldecoder("utf-8")("replace") for _ in seen]
    was_program = False
    while (read := _read(client, job, query)).item.state in ("running", "waiting"):
        if (chunk := read.chunk) and (chunk.is_program or not was_program):  # its task repeats a program's tail
            if any(seen) and query.cursor and query.cursor.attempt != chunk.cursor.attempt:
                print(f"meshwit: it has started again on {one_line(read.item.device, 60)}", file=sys.stderr)
                seen = ["", ""]
            query, was_program = OutputQuery(query.number, read.item.step, chunk.cursor), chunk.is_program
            for stream, data in enumerate((chunk.stdout, chunk.stderr)):
                _write(text := decoders[stream].decode(data))
                seen[stream] = (seen[stream] + text)[-SEEN_CHARS:]
        time.sleep(POLL_S)
    shown = Counter(line for text in seen for line in text.splitlines())
    for line in read.tail.splitlines():  # the last lines arrive only with the result
        shown[line] -= 1
        if shown[line] < 0:
            _write(line + "\n")
    _show_state(job, read.item)


def _write(text: str) -> None:
    print(sanitize(text.replace("\r\n", "\n").replace("\r", "\n")), end="", flush=True)


def _show_state(job: JobView, item: ItemView) -> None:
    where, why = item.device and f" on {item.device}", item.error and f": {item.error}"
    print(one_line(f"{item_noun(job.kind)} {item.number}: {item.state}{where}{why}", 400), file=sys.stderr)
