"""Writes `docs/reference/known-tools.md` from the table in the code: `python docs/generate_known_tools.py`."""

from __future__ import annotations

from pathlib import Path

from meshwit.system import known_tools
from meshwit.system.known_entries import KnownNames

TARGET = Path(__file__).with_name("reference") / "known-tools.md"
HEAD = """\
# Known tools, paths and variables

The [rules for files](path-kinds.md) and the [run cache](run-cache.md) take their knowledge of particular tools from
this table. A tool that is not listed gets the general rules.
The page is generated from `meshwit/system/known_tools.py`.

Entries have the wildcards of a shell. `rm -f (-r)` means `rm` with the option `-f`, optionally `-r`, and no other.
`ffmpeg !-ts_from_file` means `ffmpeg` without that option. A tool is also recognized with a target or a version in its
name, as in `x86_64-linux-gnu-gcc-12`, and under a name such as `gnucp`.

| meaning | entries |
|---|---|
"""


def reference() -> str:
    """Return the text of the page."""
    rows = (row for row in vars(known_tools).values() if isinstance(row, KnownNames))
    return HEAD + "".join(f"| {row.meaning} | `{b'`, `'.join(row.entries).decode()}` |\n" for row in rows)


if __name__ == "__main__":
    TARGET.write_text(reference(), encoding="utf-8")
