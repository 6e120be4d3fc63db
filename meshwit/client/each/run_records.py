"""Files that record ended runs: the job log, the results folder and the table of a study.

The first two have GNU parallel's layout, so either tool can resume the other's job.
"""

import csv
import hashlib
import io
import itertools
import os
import re
import shutil
from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from meshwit.blob import BlobSource
from meshwit.client.each.runner import EndedRun, RunInput
from meshwit.files.atomic_write import open_atomically
from meshwit.lazy import lazy_module
from meshwit.model.display_text import one_line
from meshwit.programs.studies import RESULT_COLUMNS, check_columns, output_text, parse_if_number, result_row
from meshwit.programs.templates import FieldSyntax, Inputs, Template
from meshwit.workspace.entries import content_size, open_content

_table_writing = lazy_module("meshwit.plugins.tables.writing")

LOG_COLUMNS: Final = ("Seq", "Host", "Starttime", "JobRuntime", "Send", "Receive", "Exitval", "Signal", "Command")
_LOG_ROW: Final = re.compile(rb"(?m)^(\d+)\t(?:[^\t\n]*\t){5}(-?\d+)\t(\d+)\t(.*)")
_NAME_BYTES_MAX: Final = 255


def _unquote(command: str) -> str:
    """Equal for the ways in which this log and GNU parallel's write a command."""
    return re.sub(r"""['"\\]""", "", command).replace("\n", "\0")


def _is_from_template(command: str, template: Template) -> bool:
    at = 0
    for text in map(_unquote, template.literals):
        if (at := command.find(text, at)) < 0:
            return False
        at += len(text)
    return True


def _log_cells(run: EndedRun, home: str) -> list[Any]:
    reply = run.reply
    host = ":" if not home or reply.device in (home, "") else one_line(reply.device, 100)
    times = f"{reply.started:.3f}", f"{reply.seconds:10.3f}"
    return [run.inputs.number, host, *times, 0, content_size(reply.stdout), reply.exit_code, reply.signal, run.command]


class JobLog:
    """One line per ended run. A path that starts with `+` is appended to. Raises OSError and ValueError."""

    def __init__(self, path: str, *, resume: bool) -> None:
        self.file, self._appends = Path(path.removeprefix("+")), resume or path.startswith("+")
        self._earlier = self.file.read_bytes() if self._appends and self.file.is_file() else b""
        if resume and self._earlier and not self._earlier.startswith(b"Seq\t"):
            raise ValueError(f"{self.file} is not a job log")
        self._by_number: dict[int, tuple[str, bool]] = {}
        self._by_command: dict[str, dict[int, bool]] = defaultdict(dict)
        for found in _LOG_ROW.finditer(self._earlier if resume else b""):
            command, has_succeeded = _unquote(os.fsdecode(found[4])), found[2] == found[3] == b"0"
            self._by_number[int(found[1])] = command, has_succeeded
            self._by_command[command][int(found[1])] = has_succeeded

    def take_outcome(self, template: Template, inputs: Inputs) -> bool | None:
        """Whether a run has succeeded in the resumed log; None if it is not there. Each line serves one run.

        Runs are recognised by their commands, since numbers shift when `*.txt` matches other files. Only a line from
        another command, which the user may have corrected since, goes by its number as in GNU parallel.
        """
        logged, has_succeeded = self._by_number.get(inputs.number, ("", None))
        if not inputs.values or template.is_volatile or not self._by_number:
            return has_succeeded
        try:
            lines = self._by_command.get(_unquote(template.command(inputs, os.path.lexists)))
        except ValueError:
            return has_succeeded
        if lines:
            return lines.pop(inputs.number if lines.get(inputs.number) else max(lines, key=lines.__getitem__))
        return None if _is_from_template(logged, template) else has_succeeded

    def is_from(self, template: Template) -> bool:
        """Whether all lines of the resumed log can stem from this command."""
        return all(_is_from_template(command, template) for command in self._by_command)

    def begin(self) -> None:
        """Write the header, or end a line that was cut short."""
        if not self._earlier:
            self._write(LOG_COLUMNS, "wb")
        elif not self._earlier.endswith(b"\n"):
            self._write([], "ab")

    def add(self, run: EndedRun, home: str) -> None:
        """Record a run."""
        self._write(_log_cells(run, home), "ab")

    def _write(self, cells: Sequence[Any], mode: str) -> None:
        with self.file.open(mode) as file:
            file.write(os.fsencode("\t".join(map(str, cells))).replace(b"\n", b"\0") + b"\n")


class ResultFiles:
    """The output of each run in files: `PATH/column/value/stdout`, or as the replacement strings in PATH name them."""

    def __init__(self, path: str, names: Sequence[str], width: int, syntax: FieldSyntax | None = None) -> None:
        self._path, self.template = path, Template(path, names, syntax=syntax)
        self._names = [name or str(at) for at, name in enumerate([*names, *[""] * (width - len(names))], 1)]

    def has(self, inputs: Inputs) -> bool:
        """True if a run is recorded."""
        return self._files(inputs)[0].exists()

    def list_new(self, inputs: Inputs) -> list[Path]:
        """The files of a run that do not exist yet."""
        return [file for file in self._files(inputs) if not file.exists()]

    def add(self, run: EndedRun, store: BlobSource) -> None:
        """Record a run. Raises OSError."""
        files, contents = self._files(run.inputs), (run.reply.stdout, run.reply.stderr, b"%d" % run.inputs.number)
        files[0].parent.mkdir(parents=True, exist_ok=True)
        for file, content in reversed(list(zip(files, contents, strict=True))):
            with open_atomically(file) as copy, open_content(content, store) as original:
                shutil.copyfileobj(original, copy)

    def _files(self, inputs: Inputs) -> list[Path]:
        if self.template.has_fields:
            name = self.template.text(inputs)
            if not name.endswith("/"):
                return [Path(name + suffix) for suffix in ("", ".err", ".seq")]
        else:
            values = inputs.values or [str(inputs.number)]
            names = self._names or [str(at + 1) for at in range(len(values))]
            pairs = sorted(
                zip(itertools.cycle(names), values, strict=False),
                key=lambda pair: pair[0].rjust(9 * pair[0].isdecimal()),
            )
            name = os.path.join(self._path, *(_folder_name(part) for pair in pairs for part in pair))
        return [Path(name, each) for each in ("stdout", "stderr", "seq")]


def _folder_name(value: str) -> str:
    name = "\\" * (value in (".", "..")) + value.replace("\\", "\\\\").replace("/", "\\_")
    if os.sep == "\\":
        name = re.sub(r'[\x00-\x1f\\<>:"|?*%]', lambda found: f"%{ord(found[0]):02X}", name)
    data = os.fsencode(name)
    return name if len(data) <= _NAME_BYTES_MAX else f"{name[:50]}-{hashlib.sha256(data).hexdigest()[:16]}"


class GrowingTable:
    """A CSV or TSV file that gets a row when a run ends. The first column is the run's number."""

    def __init__(self, file: Path, *, resume: bool) -> None:
        self.file = file
        self._separator = "\t" if file.suffix.lower() == ".tsv" else ","
        self._has_header = resume and file.is_file() and file.stat().st_size > 0
        self._lacks_line_end = self._has_header and not file.read_bytes().endswith(b"\n")

    def add(self, row: Mapping[str, Any]) -> None:
        """Append a row. Raises OSError."""
        text: str = _table_writing.format_table(list(row), [list(row.values())], self._separator, ".")
        header: str = _table_writing.format_table(list(row), [], self._separator, ".")
        with self.file.open("ab" if self._has_header else "wb") as file:
            file.write(b"\n" * self._lacks_line_end)
            file.write(
                os.fsencode(
                    text.removeprefix(header * self._has_header)
                    .removesuffix("\r\n")
                    .replace(header, header[:-2] + "\n", 1)
                    + "\n"
                )
            )
        self._has_header, self._lacks_line_end = True, False

    def rows(self) -> list[list[str]]:
        """The header and the latest row of each run, by number. Raises OSError and ValueError."""
        if not self._has_header:
            return []
        try:
            text = io.StringIO(os.fsdecode(self.file.read_bytes()), newline="")
            header, *rows = filter(None, csv.reader(text, delimiter=self._separator))
            return [header, *(row for _, row in sorted({int(row[0]): row for row in rows}.items()))]
        except csv.Error, ValueError:
            raise ValueError(f"{self.file} is not a table of runs") from None

    def sort(self) -> None:
        """Rewrite the file as `rows`."""
        if self.file.is_file() and (rows := self.rows()):
            self.rewrite(rows)

    def rewrite(self, rows: Sequence[Sequence[str]]) -> None:
        """Replace the file by a header and rows."""
        csv.writer(text := io.StringIO(), delimiter=self._separator, lineterminator="\n").writerows(rows)
        with open_atomically(self.file.resolve()) as file:
            file.write(os.fsencode(text.getvalue()))
        self._lacks_line_end = False

    def normalize_cells(self, rows: Sequence[Mapping[str, Any]]) -> list[list[str]]:
        """The cells that `rows` would return for these, after `add`."""
        cells = [list(row.values()) for row in rows]
        text: str = _table_writing.format_table(list(rows[0]), cells, self._separator, ".") if rows else ""
        return list(csv.reader(io.StringIO(text, newline=""), delimiter=self._separator))[1:]


def log_row(run: EndedRun, names: Sequence[str], home: str, store: BlobSource) -> dict[str, Any]:
    """The row of `--results FILE.csv`."""
    row = dict(zip(LOG_COLUMNS, _log_cells(run, home), strict=True)) | {"JobRuntime": f"{run.reply.seconds:.3f}"}
    outputs = {"Stdout": output_text(run.reply.stdout, store), "Stderr": output_text(run.reply.stderr, store)}
    return row | _by_name(run.inputs.values, names, "V") | outputs


def _by_name(values: Sequence[str], names: Sequence[str], prefix: str) -> dict[str, str]:
    """One cell for each name; the last takes all further values."""
    last = len(names) - 1
    return {
        name or f"{prefix}{at + 1}": " ".join(values[at : at + 1 if at < last else None])
        for at, name in enumerate(names)
    }


class Study:
    """The rows of a parameter study. Raises ValueError if names collide."""

    def __init__(self, names: Sequence[str], patterns: Mapping[str, re.Pattern[str]]) -> None:
        self._names, self._patterns = ["input"] if list(names) == [""] else names, patterns
        self._number = "run_number" if "run" in (*names, *patterns) else "run"
        self.columns = [self._number, *_by_name((), self._names, "input"), *patterns, *RESULT_COLUMNS]
        check_columns(self._number, *filter(None, self._names), *patterns)

    def renumber(self, rows: Sequence[list[str]], runs: Sequence[RunInput], table: GrowingTable) -> list[list[str]]:
        """Give the rows of an earlier job the numbers of the runs with their inputs. The others follow the last run."""
        numbers: dict[tuple[str, ...], deque[str]] = defaultdict(deque)
        inputs = [{self._number: run.number} | _by_name(run.values, self._names, "input") for run in runs]
        for number, *cells in table.normalize_cells(inputs):
            numbers[tuple(cells)].append(number)
        further, width = itertools.count(len(runs) + 1), len(self._names)
        matches = (numbers[tuple(row[1 : 1 + width])] for row in rows)
        return [
            [found.popleft() if found else str(next(further)), *row[1:]]
            for row, found in zip(rows, matches, strict=True)
        ]

    def row(self, run: EndedRun, store: BlobSource, *, with_numbers: bool = False) -> dict[str, Any]:
        """The row of a run. Its inputs stay as they were written, unless `with_numbers`."""
        inputs = _by_name(run.inputs.values, self._names, "input")
        cells = {name: parse_if_number(value) if with_numbers else value for name, value in inputs.items()}
        return {self._number: run.inputs.number} | cells | result_row(run.reply, self._patterns, store)
