"""Which variables and settings are part of a run's identity. Core."""

import re
from collections.abc import Mapping
from typing import Final

from meshwit.programs.run_cache.cached_runs import SettingsDigest, digest_of
from meshwit.system.known_tools import SESSION_VARIABLES
from meshwit.workspace.paths import display_path

_NAME: Final = re.compile(rb"[A-Z_][A-Z0-9_]{2,}")
_VARIABLE: Final = b"the variable "
_ALL_NAMES: Final = b"*"
"""In format 3, it stands for every variable of a session."""


def find_session_names(text: bytes) -> frozenset[bytes]:
    """The variables of a session that a text names."""
    return frozenset(filter(SESSION_VARIABLES.matches, _NAME.findall(text)))


class RunSettings:
    """Compares the variables of a run, and `others` such as its umask, with those of an entry."""

    def __init__(self, variables: Mapping[bytes, bytes], others: Mapping[bytes, object]) -> None:
        self._variables, self._others = variables, others
        self._digests: dict[frozenset[bytes], SettingsDigest] = {}

    def summarize(self, session_names: frozenset[bytes]) -> SettingsDigest:
        """Return the digest that an entry stores. Among the variables of a session, only the named ones count."""
        if session_names not in self._digests:
            counts_all = _ALL_NAMES in session_names
            counted = dict(self._others) | {
                _VARIABLE + name: value
                for name, value in self._variables.items()
                if counts_all or name in session_names or not SESSION_VARIABLES.matches(name)
            }
            tags = {name: digest_of((name, value))[0] for name, value in counted.items()}
            self._digests[session_names] = SettingsDigest(digest_of(sorted(counted.items())), tags, session_names)
        return self._digests[session_names]

    def find_change(self, earlier: SettingsDigest, requested: frozenset[bytes]) -> str:
        """How they differ from those of an entry; empty if they do not. `requested` session variables count too."""
        counted = (tag.removeprefix(_VARIABLE) for tag in earlier.tags)  # the table may have grown since
        now = self.summarize(earlier.session_names.union(requested, filter(SESSION_VARIABLES.matches, counted)))
        if now.digest == earlier.digest:
            return ""
        name = min((name for name, _ in now.tags.items() ^ earlier.tags.items()), default=b"a variable")
        return f"{display_path(name)} has changed"
