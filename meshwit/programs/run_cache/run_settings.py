"""Which variables and settings are part of a run's identity. Core."""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from typing import Final

from meshwit.programs.run_cache.cached_runs import SettingsDigest, digest_of
from meshwit.workspace.paths import display_path

_OF_SESSION: Final = re.compile(
    rb"OLDPWD|HOSTNAME|(WAYLAND_)?DISPLAY|WINDOWID|XAUTHORITY|INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|"
    rb"MANAGERPID|SESSION_MANAGER|DESKTOP_STARTUP_ID|TERM_SESSION_ID|TMUX(_PANE)?|STY|GPG_(TTY|AGENT_INFO)|WSL_INTEROP|"
    rb"SSH_(AGENT_PID|AUTH_SOCK|CLIENT|CONNECTION|TTY)|WT_SESSION|XDG_(VTNR|SEAT|ACTIVATION_TOKEN)|"
    rb"(ALACRITTY|ATUIN|DBUS|GNOME_TERMINAL|KITTY|KONSOLE|STARSHIP|VSCODE|WEZTERM|XDG_SESSION|ZELLIJ)_\w+|"
    rb"MESHWIT_(?!CACHE_IGNORE)\w+"
)
"""They differ between two terminals of one user."""
_NAME: Final = re.compile(rb"[A-Z][A-Z0-9_]{2,}")
ALL_NAMES: Final = b"*"
"""Stands for every variable of a session."""
IGNORE_VARIABLE: Final = "MESHWIT_CACHE_IGNORE"


class IgnoredInput(enum.StrEnum):
    """What a user declares not to matter to programs that are not known."""

    TIMES = "times"
    SESSION = "session"


def parse_ignored(variables: Mapping[bytes, bytes]) -> set[IgnoredInput]:
    """The words of `IGNORE_VARIABLE`. Raises ValueError."""
    words = variables.get(IGNORE_VARIABLE.encode(), b"").decode(errors="replace").replace(",", " ").lower().split()
    if unknown := set(words).difference(IgnoredInput):
        raise ValueError(f"{IGNORE_VARIABLE} takes {' and '.join(IgnoredInput)}, not {min(unknown)!r}")
    return set(map(IgnoredInput, words))


def find_session_names(text: bytes) -> frozenset[bytes]:
    """The variables of a session that a text names."""
    return frozenset(filter(_OF_SESSION.fullmatch, _NAME.findall(text)))


class RunSettings:
    """The variables of a run, and `others` by their descriptions."""

    def __init__(self, variables: Mapping[bytes, bytes], others: Mapping[bytes, object]) -> None:
        self._variables, self._others = variables, others
        self._digests: dict[frozenset[bytes], SettingsDigest] = {}

    def summarize(self, session_names: frozenset[bytes]) -> SettingsDigest:
        """What an entry stores."""
        if session_names not in self._digests:
            counts_all = ALL_NAMES in session_names
            counted = dict(self._others) | {
                b"the variable " + name: value
                for name, value in self._variables.items()
                if counts_all or name in session_names or not _OF_SESSION.fullmatch(name)
            }
            tags = {name: digest_of((name, value))[0] for name, value in counted.items()}
            self._digests[session_names] = SettingsDigest(digest_of(sorted(counted.items())), tags, session_names)
        return self._digests[session_names]

    def find_change(self, earlier: SettingsDigest) -> str:
        """How they differ from those of an entry; empty if they do not."""
        now = self.summarize(earlier.session_names)
        if now.digest == earlier.digest:
            return ""
        name = min((name for name, _ in now.tags.items() ^ earlier.tags.items()), default=b"a variable")
        is_of_session = _OF_SESSION.fullmatch(name.split()[-1])
        return f"{display_path(name)} has changed" + (f" (see {IGNORE_VARIABLE})" if is_of_session else "")
