"""Show task output and excluded devices in the caller's process."""

import logging
import re
import sys
from itertools import groupby

from meshwit.client.executor import progress_line
from meshwit.events import EXCLUDED_BY, PeersLeftOut
from meshwit.lazy import lazy_pattern
from meshwit.model.display_text import DEVICES_NAMED_MAX, list_some
from meshwit.pycall.worker.task_logging import HANDLED, logs_elsewhere

_logged: set[tuple[str, str]] = set()
_log = logging.getLogger("meshwit")
_RECORD = lazy_pattern(
    r"^(DEBUG|INFO|WARNING|ERROR|CRITICAL):([\w. -]+!?):(.*(?:\nTraceback .*(?:\n .*)+\n.*)?)\n?", re.M
)
"""A record as `worker.task_logging` prints it, with its traceback."""
_OF_GROUP = lazy_pattern(r"^\[item (\d{1,18})\] (.*\n?)", re.M)
"""A line as `worker.grouped_calls` marks it."""
_NUMBERS = lazy_pattern(r"\d+")


def show_left_out(event: PeersLeftOut) -> None:
    """Log excluded devices by name, once per reason and process."""
    news: dict[tuple[str, str], list[str]] = {}
    for name, reason in event.peers.items():
        key = name, _NUMBERS.sub("", reason)
        if key not in _logged and not reason.startswith(EXCLUDED_BY):
            _logged.add(key)
            news.setdefault((reason, event.needs.get(name, "")), []).append(name)
    for (reason, need), names in list(news.items())[:DEVICES_NAMED_MAX]:
        who = list_some(names, DEVICES_NAMED_MAX)
        does, it = ("does", "it") if len(names) == 1 else ("do", "each")
        if need:
            _log.warning("%s %s not help with a function that %s: such calls run on this device", who, does, need)
        else:
            _log.warning("%s %s not help: %s %s", who, does, it, reason)
    if rest := [name for names in list(news.values())[DEVICES_NAMED_MAX:] for name in names]:
        _log.warning("left out for other reasons: %s", list_some(rest))


def show(text: str, place: int | None, peer: str, *, stderr: bool = False) -> None:
    """Print task output, prefixing each line with its source: `[3 at laptop]`.

    Args:
        text: the task's output.
        place: its `map` index; None for a single call.
        peer: device name; empty if there is no other.
        stderr: whether the task wrote to stderr.
    """
    if place is None and (lines := _OF_GROUP.findall(text)):
        for item, some in groupby(lines, key=lambda line: line[0]):
            show("".join(line for _, line in some), int(item), peer, stderr=stderr)
        text = _OF_GROUP.sub("", text)
    source = " ".join(filter(None, ("" if place is None else str(place), f"at {peer}" if peer else "")))
    mark = f"[{source}] " if source else ""
    if logs_elsewhere():
        for level, name, message in _RECORD.findall(text):
            logger = logging.getLogger(name.removesuffix(HANDLED))
            record = logger.makeRecord(logger.name, getattr(logging, level), "", 0, mark + message, (), None)
            if logger.isEnabledFor(record.levelno) and (logging.root.handlers or not name.endswith(HANDLED)):
                (logging.root if name.endswith(HANDLED) else logger).handle(record)
        text = _RECORD.sub("", text)
    stream = sys.stderr if stderr else sys.stdout
    if stream is None or not text:  # None in a program without a console
        return
    with progress_line.hide_progress():
        stream.write("".join(f"{mark}{line}\n" for line in _list_visible_lines(text)))
        stream.flush()


def _list_visible_lines(text: str) -> list[str]:
    """A progress bar redraws its line after a carriage return, so only its last state is shown."""
    return [line.rstrip("\r").rpartition("\r")[2] for line in text.removesuffix("\n").split("\n")]
