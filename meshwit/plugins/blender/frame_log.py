"""Shortens what Blender prints for one frame, so that a job can keep it for every frame."""

import re
from typing import Final

LOG_CHARS_MAX: Final = 1000
"""What one report of an activity can hold."""
_PROGRESS: Final = re.compile(r"Fra: ?-?\d+ |\bMem: ?\d")
_PROBLEM: Final = re.compile("error|warning|fail|out of memory", re.IGNORECASE)
_WORKER_FOLDER: Final = re.compile(r"""((?:Saved|Read blend): ['"]?).*[\\/]""")


def condense_log(output: str) -> str:
    """Drop repeats and all progress lines but the last. If it is still too long, problems and the end come first."""
    lines = list(dict.fromkeys(filter(None, (_WORKER_FOLDER.sub(r"\1", line).strip() for line in output.splitlines()))))
    outdated = set([line for line in lines if _PROGRESS.search(line) and not _PROBLEM.search(line)][:-1])
    lines = [line[:300] for line in lines if line not in outdated]
    kept, room = [], LOG_CHARS_MAX - 30
    for number in sorted(range(len(lines)), key=lambda number: (not _PROBLEM.search(lines[number]), -number)):
        if (room := room - len(lines[number]) - 1) >= 0:
            kept.append(number)
    omitted = [f"(lines omitted: {len(lines) - len(kept):,})"] if len(kept) < len(lines) else []
    return "\n".join([*(lines[number] for number in sorted(kept)), *omitted])
