"""Prepare strings from scripts, activities and other peers for display."""

from collections.abc import Mapping

DEVICES_NAMED_MAX = 8
"""A summary names all devices up to this number."""


def sanitize(text: str) -> str:
    """Strip terminal control characters from script or activity output, keeping line breaks and tabs."""
    if text.isprintable():
        return text
    return "".join(one if one.isprintable() or one in "\n\t" else "\ufffd" for one in text)


def one_line(text: str, chars_max: int) -> str:
    """The text on one line, cut with `…` where it is longer than `chars_max`."""
    lines = sanitize(text[: 4 * chars_max]).replace("\t", "\n").split("\n")
    joined = " ".join(filter(None, map(str.strip, lines)))  # keep other spaces: they may be part of a file name
    cut = len(text) > 4 * chars_max or len(joined) > chars_max
    return f"{joined[: chars_max - 1]}…" if cut else joined


def count_text(count: int, noun: str, nouns: str = "") -> str:
    """`1 error`, `2 errors`."""
    return f"{count:,} {noun if count == 1 else nouns or f'{noun}s'}"


def name_activity(activity: str) -> str:
    """Return what users call an activity. They have not written those of generated scripts."""
    return {"Program.RunInput": "runs", "Python.CallStored": "calls"}.get(activity, activity)


def list_some(names: list[str], shown_max: int = 3) -> str:
    """The first names, and how many others there are."""
    more = f" and {len(names) - shown_max:,} more" if len(names) > shown_max else ""
    return ", ".join(names[:shown_max]) + more


def list_shares(counts: Mapping[str, int]) -> str:
    """Items per device, most first: `9 on den, 7 on attic`. Of many devices, only the first are named."""
    ranked = sorted(counts.items(), key=lambda share: -share[1])
    if len(ranked) > DEVICES_NAMED_MAX:
        rest = ranked[DEVICES_NAMED_MAX // 2 :]
        ranked[-len(rest) :] = [(count_text(len(rest), "other device"), sum(count for _, count in rest))]
    return ", ".join(f"{count:,} on {name}" for name, count in ranked)


def group_reasons(reasons: Mapping[str, str]) -> list[tuple[str, str]]:
    """Device names with their reasons. Many devices are grouped by reason, and the rarer reasons are only counted."""
    if len(reasons) <= DEVICES_NAMED_MAX:
        return list(reasons.items())
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        groups.setdefault(reason, []).append(name)
    ranked = sorted(groups.items(), key=lambda group: -len(group[1]))
    if len(ranked) > DEVICES_NAMED_MAX:
        rest = ranked[DEVICES_NAMED_MAX // 2 :]
        ranked[-len(rest) :] = [("has another reason", [name for _, names in rest for name in names])]
    return [(list_some(names), reason) for reason, names in ranked]
