"""The file that lists the paths which a job's first runs use, so that those can be sent ahead too. Core.

Each entry is a letter, a path and a NUL byte.
"""

from typing import Final

from meshwit.workspace.input_trace import InputTrace

LOOKED_UP: Final = b"s"
READ: Final = b"r"
RUN_ENDED: Final = b"e/\0"
"""The entry that follows each run."""


def list_trace_entries(inputs: InputTrace) -> bytes:
    """Return the entries for a run that another device has traced."""
    read = {path for path, use in inputs.paths.items() if use.is_read} | {each.path for each in inputs.listings}
    paths = (path for path in {*inputs.paths, *read} if path.startswith(b"/") and b"\0" not in path)
    return b"".join((READ if path in read else LOOKED_UP) + path + b"\0" for path in sorted(paths))
