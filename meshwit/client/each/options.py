"""The options of `meshwit each`, and the values that they take."""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from meshwit.client.each.expansion.blocks import BLOCK_BYTES_MAX
from meshwit.model.sizes import parse_size


class InputOptions(NamedTuple):
    """Where the runs come from; see the command's help. `pipe` is also set with `pipepart`."""

    arguments: Sequence[str]
    arg_files: Sequence[str]
    table: Path | None
    grid: Sequence[str]
    link: bool
    delimiter: str
    colsep: str
    header: bool
    skip_empty: bool
    group: int | None
    fill: bool
    repeats_words: bool
    marker: str
    quoted: bool
    pipe: bool
    block: str
    pipepart: bool = False
    record_start: str | None = None
    record_end: str | None = None
    lines: int | None = None
    trim: str = ""
    shuffle: bool = False
    plus: bool = False

    def check(self) -> None:
        """Raise ValueError for an invalid value or combination."""
        if self.trim not in ("", "n", "l", "r", "lr", "rl"):
            raise ValueError(f"--trim takes n, l, r or lr, not {self.trim!r}")
        if self.pipepart and (self.group or self.lines):
            raise ValueError("--pipepart cannot count records or lines: use --pipe with -N and -L")
        if self.pipe and self.shuffle:
            raise ValueError("--shuf cannot shuffle the blocks of --pipe or --pipepart")


class OutputOptions(NamedTuple):
    """Where the results go; see the command's help."""

    keep_order: bool
    tag: str | None
    verbose: bool
    joblog: str
    results: str
    collect: Sequence[str]
    out: Path | None
    resume: bool
    resume_failed: bool
    ungroup: bool = False
    linebuffer: bool = False
    as_json: bool = False
    announces_starts: bool = False


def parse_jobs(text: str, slots: int) -> int:
    """`4`, or relative to the slots `+1`, `-1` and `50%`; 0 for no limit. Raises ValueError."""
    if not (found := re.fullmatch(r"([-+]?)(\d{1,9})(%?)", text)):
        raise ValueError(f"--jobs takes a number, such as 4, -1 or 50%, not {text!r}")
    count = max(1, slots * int(found[2]) // 100) if found[3] else int(found[2])
    return max(1, slots + int(f"{found[1]}{count}")) if found[1] else count


def parse_block(text: str, *, is_file: bool = False) -> int:
    """As `parse_size`, except that `10K` is 10,240 bytes, as in GNU parallel. Raises ValueError.

    For a file, a negative number counts the blocks per slot.
    """
    text = text or ("-10" if is_file else "1M")
    if is_file and re.fullmatch(r"-[1-9]\d{0,8}", text):
        return int(text)
    with suppress(ValueError):
        if 0 < (size := parse_size(f"{text}i" if text.endswith(("K", "M", "G")) else text)) <= BLOCK_BYTES_MAX:
            return size
    raise ValueError(f"--block takes a size of up to 2G, such as 500k or 10M, not {text!r}")
