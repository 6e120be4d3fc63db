"""Parameter studies: ranges of values, and the row of results for a run."""

import math
import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

from meshwit.blob import BlobSource
from meshwit.programs.messages import RunReply
from meshwit.workspace.entries import Content, read_end

RANGE_VALUES_MAX: Final = 1_000_000
SEARCHED_BYTES: Final = 16_000_000
"""The end of each output stream that is searched, or returned as a string."""
RESULT_COLUMNS: Final = ("exit_code", "seconds", "device")
_NUMBER: Final = r"[-+]?(?:\d{1,30}\.?\d{0,30}|\.\d{1,30})(?:[eEdD][-+]?\d{1,3})?"


def grid_values(text: str) -> list[str]:
    """The values of `1,2,5`, `1:10` or `0:1:0.1`. A range includes its end. Raises ValueError."""
    values = []
    for part in text.split(","):
        if not (found := re.fullmatch(rf"({_NUMBER}):({_NUMBER})(?::({_NUMBER}))?", part.strip())):
            values.append(part.strip())
            continue
        start, stop, step = (Decimal(each.lower().replace("d", "e")) for each in found.groups("1"))
        count = math.floor((stop - start) / step) + 1 if step else 0
        if not 0 < count <= RANGE_VALUES_MAX:
            raise ValueError(f"the range {part} (start:end:step) must have 1 to {RANGE_VALUES_MAX:,} values")
        values += [f"{(start + index * step).normalize():f}" for index in range(count)]
    return values


def compile_patterns(patterns: Mapping[str, str]) -> dict[str, re.Pattern[str]]:
    """Compile the expression for each collected value. Raises ValueError."""
    compiled = {}
    for name, pattern in patterns.items():
        try:
            compiled[name] = re.compile(pattern, re.MULTILINE)
        except (re.error, TypeError) as reason:
            raise ValueError(f"the pattern for {name} is not a regular expression: {reason}") from None
    return compiled


def check_columns(*names: str) -> None:
    """Raise ValueError if parameters and collected values do not have columns of their own."""
    columns = [*names, *RESULT_COLUMNS]
    if repeated := [each for each in columns if columns.count(each) > 1]:
        raise ValueError(f"the results would have two columns named {repeated[0]}: rename one")


def output_text(content: Content, store: BlobSource) -> str:
    """The last `SEARCHED_BYTES` of an output. Raises OSError."""
    return read_end(content, store, SEARCHED_BYTES).decode(errors="replace")


def result_row(reply: RunReply, patterns: Mapping[str, re.Pattern[str]], store: BlobSource) -> dict[str, Any]:
    """The collected values and `RESULT_COLUMNS`. A value is the last match in stdout, or else in stderr."""
    row: dict[str, Any] = dict.fromkeys(patterns)
    for content in (reply.stderr, reply.stdout) if patterns else ():
        text = output_text(content, store).replace("\r\n", "\n")
        for name, pattern in patterns.items():
            for found in pattern.finditer(text):
                row[name] = found[min(1, pattern.groups)]
    row = {name: value and parse_if_number(value) for name, value in row.items()}
    return row | dict(zip(RESULT_COLUMNS, (reply.status, round(reply.seconds, 3), reply.device), strict=True))


def parse_if_number(text: str) -> int | float | str:
    """A number if the string is one. Leading zeros and more than 15 digits mark an identifier."""
    if re.fullmatch(r"[-+]?\d+", text):
        return int(text) if re.fullmatch(r"[-+]?(0|[1-9]\d{0,14})", text) else text
    number = float(text.lower().replace("d", "e")) if re.fullmatch(_NUMBER, text) else math.nan
    return number if math.isfinite(number) else text
