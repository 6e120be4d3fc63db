"""Look up a peer by name, id, or a unique prefix of either."""

from collections.abc import Sequence
from typing import Protocol

from meshwit.client.errors import CommandError
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.model.display_text import one_line
from meshwit.model.ids import short_id
from meshwit.peer.control.views import begins_name

NAME_CHARS_MAX = 40


class Named(Protocol):
    """An item with a name, which others may share, and a unique id."""

    @property
    def id(self) -> str: ...

    @property
    def name(self) -> str: ...


def pick[N: Named](name: str, candidates: Sequence[N], what: str = "peer is known") -> N:
    """The item that the name means.

    Args:
        name: as typed.
        candidates: all that the name may mean.
        what: describes the candidates in the error: `no <what> as <name>`.

    Raises:
        CommandError: no candidate matches, or several do.
    """
    wanted = name.strip().casefold()
    as_id = wanted.replace("-", "")
    exact = [one for one in candidates if wanted in (one.name.casefold(), one.id, short_id(one.id)) and wanted]
    starts = [
        one
        for one in candidates
        if wanted and (begins_name(one.name, wanted) or (len(as_id) >= 4 and one.id.startswith(as_id)))
    ]
    for found in (exact, starts):
        if len(found) == 1:
            return found[0]
        if found:
            among = ", ".join(f"{sanitize_name(one.name)} ({short_id(one.id)})" for one in found[:10])
            raise CommandError(f"`{sanitize_name(name)}` may be any of {len(found)}", f"name it by its id: {among}")
    names = sorted({one.name for one in candidates})
    listed = f"available: {', '.join(sanitize_name(one) for one in names[:20])}" if names else ""
    hint = "\n".join(filter(None, (did_you_mean(name, names), listed)))
    raise CommandError(f"no {what} as `{sanitize_name(name)}`", hint)


def sanitize_name(name: str) -> str:
    """Sanitize a device's self-chosen name to one line."""
    return one_line(name, NAME_CHARS_MAX)


def device_requirement(name: str) -> str:
    """The requirement for the user's own device of that name."""
    return f"mine and peer == '{name}'" if '"' in name else f'mine and peer == "{name}"'
