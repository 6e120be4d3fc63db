"""Log peer activity as JSON lines in the profile folder, for tools and debugging.

Each line has `time` (UTC), `level`, `source` (`mesh` or the logging module) and `text`. Mesh events add `kind` and
`peer`; errors add `traceback`. Job values, codes and keys are never logged.
"""

import logging
import platform
import traceback
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.log_file import LogFile
from meshwit.peer.control.api import MeshEvent
from meshwit.version import __version__

NAME: Final = "events.jsonl"
BYTES_MAX: Final = 4 * 1024 * 1024
"""Limit for each of the two files."""
TEXT_CHARS_MAX: Final = 4000
LOGGER: Final = "meshwit"
_log = logging.getLogger(__name__)


class JsonLog(logging.Handler):
    """Handles meshwit's log records and mesh events. Never raises."""

    def __init__(self, folder: Path) -> None:
        super().__init__(logging.INFO)
        self._file = LogFile(folder / NAME, BYTES_MAX)

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record of a logger."""
        try:
            fields = {"text": record.getMessage()}
            if record.exc_info and record.exc_info[1] is not None:
                fields["traceback"] = "".join(traceback.format_exception(record.exc_info[1]))[-TEXT_CHARS_MAX:]
            self._write(record.created, record.levelname.lower(), record.name, fields)
        except Exception:
            self.handleError(record)

    def event(self, event: MeshEvent) -> None:
        """Write an event of the mesh."""
        fields = {"kind": event.kind, "text": event.text} | ({"peer": event.peer} if event.peer else {})
        self._write(event.time, "info", "mesh", fields)

    def _write(self, time_s: float, level: str, source: str, fields: dict[str, str]) -> None:
        time = datetime.fromtimestamp(time_s, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        line = {"time": time, "level": level, "source": source} | fields
        line["text"] = line["text"][:TEXT_CHARS_MAX]
        self._file.write(msgspec.json.encode(line).decode() + "\n")

    def begin(self) -> None:
        """Start capturing logs. Warnings still reach their usual destination."""
        logger = logging.getLogger(LOGGER)
        logger.setLevel(logging.INFO)
        logger.addHandler(self)
        if logging.lastResort is not None:
            logger.addHandler(logging.lastResort)
        _log.info("meshwit %s starts, on Python %s and %s", __version__, platform.python_version(), platform.platform())

    def end(self) -> None:
        """Restore the loggers."""
        _log.info("the peer stops")
        logger = logging.getLogger(LOGGER)
        logger.setLevel(logging.NOTSET)
        for handler in (self, logging.lastResort):
            if handler is not None:
                logger.removeHandler(handler)
