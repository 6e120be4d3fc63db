"""Writes `docs/reference/known-tools.md` from the table in the code: `python docs/generate_known_tools.py`."""

from pathlib import Path

from meshwit.system import known_tools
from meshwit.system.known_entries import KnownNames

TARGET = Path(__file__).with_name("reference") / "known-tools.md"
HEAD = """\
# Known tools, paths and variables

meshwit watches what a task does to files, so it works with any program. For some common tools it knows more, such as
where they keep their caches, or that they ignore the times of files. That saves repeats and cache misses. This page
lists those tools. A tool that is not listed gets the general [rules for files](path-kinds.md).

For example, `sort` is listed as a standard tool. So the cache restores its result although the input has a new time:

```console mesh
$ echo pear > a.txt
$ meshwit each --cache sort ::: a.txt
…
$ touch a.txt
$ meshwit each --cache --title again sort ::: a.txt
…
$ meshwit explain again 1
restored from the cache: counted
  read a.txt
```

Entries can have the wildcards of a shell. The tables are generated from `meshwit/system/known_tools.py`.
"""
SECTIONS = {
    known_tools.SYSTEM_SOFTWARE: """\
## Paths

These paths are software, tool state or the device's own. Each of these [kinds](path-kinds.md#four-kinds-of-path) has
its own rules. You can declare further tool state with `MESHWIT_TOOL_STATE`, and a device's own paths with `--local`.
""",
    known_tools.DEVICE_VARIABLES: """\
## Variables

A run in a file view gets your [environment variables](programs.md#environment), and the [run cache](run-cache.md)
compares them. Without a view, they are [adapted to the device](systems.md#variables-on-other-devices). The following
ones are treated specially.
""",
    known_tools.INSTALLED_TOOLS: """\
## Tools

Most of these rows decide whether the [run cache](run-cache.md#two-modes) can restore a result. If only the time of a
file has changed, a **standard tool** is restored in both modes of the cache, and a **tool that works by times** in
neither. Any other program is restored with `--cache-by content`.

Some entries apply only with certain options. `rm -f (-r)` means `rm` with the option `-f`, optionally `-r`, and no
other. `ffmpeg !-ts_from_file` means `ffmpeg` without that option. A tool is also recognized with a target or a version
in its name, as in `x86_64-linux-gnu-gcc-12`, and under a name such as `gnucp`.
""",
    known_tools.TRIVIAL_TOOLS: """\
## Recipes of builds

These rows decide which recipes of [`meshwit make`](programs.md#builds) stay on your device. The commands with which
CMake copies files, prints its progress or starts a further build stay there too.
""",
    known_tools.UNLIKE_WITHOUT_GNU: """\
## Tools that differ between systems

A command that uses one of these tools [stays on systems](programs.md#several-systems) where the tool behaves as it does
on yours.
""",
    known_tools.OBSERVABLE_PACKAGES: """\
## Native code

Without a file view, these rows decide whether a [named map](named-maps.md) can tell which files a call has read.
""",
}
"""The heading and introduction of each section, by its first row."""


def reference() -> str:
    """Return the text of the page."""
    rows = (row for row in vars(known_tools).values() if isinstance(row, KnownNames))
    page = HEAD
    for row in rows:
        if row in SECTIONS:
            page += f"\n{SECTIONS[row]}\n| meaning | entries |\n|---|---|\n"
        page += f"| {row.meaning} | `{b'`, `'.join(row.entries).decode()}` |\n"
    return page


if __name__ == "__main__":
    TARGET.write_text(reference(), encoding="utf-8")
