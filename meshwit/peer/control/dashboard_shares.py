"""Dashboard shares: who else may view this mesh or control jobs, and with which key.

The file stores only key digests, so reading it grants nothing. The key itself exists only in the link.
"""

import hashlib
import hmac
import os
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import write_private
from meshwit.peer.control.views import May
from meshwit.system.file_replacement import read_start
from meshwit.system.home import SHARES_FILE

FILE_BYTES_MAX: Final = 1 << 20
SHARES_MAX: Final = 100
JOBS_MAX: Final = 1_000
NAME_LENGTH_MAX: Final = 64


class PageShare(msgspec.Struct, frozen=True):
    """What one person may do.

    Attributes:
        name: of the person, as the owner wrote it.
        digest: of the key, in hex.
        jobs: that the person has started, by id, the newest last.
    """

    name: str
    may: May
    digest: str
    jobs: tuple[str, ...] = ()


class _Stored(msgspec.Struct, frozen=True):
    port: int = 0
    shares: list[PageShare] = []


class Shares:
    """A profile's stored shares.

    Attributes:
        port: the shared dashboard's port; 0 before the first share.
        all: the shares, oldest first.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / SHARES_FILE
        try:
            stored = msgspec.json.decode(read_start(self._path, FILE_BYTES_MAX), type=_Stored)
        except OSError, ValueError:
            stored = _Stored()
        self.port = stored.port
        self.all = stored.shares

    def add(self, name: str, may: May) -> str:
        """Add a share, replacing any of that name. Returns the key. Raises ValueError and OSError."""
        others = [each for each in self.all if each.name != name]
        if not name.strip() or len(name) > NAME_LENGTH_MAX or not name.isprintable():
            raise ValueError(f"a share needs a name of at most {NAME_LENGTH_MAX} characters")
        if len(others) >= SHARES_MAX:
            raise ValueError(f"there are already {SHARES_MAX} shares: revoke one")
        key = f"{may}-{os.urandom(16).hex()}"
        self._save([*others, PageShare(name, may, _digest(key))])
        return key

    def remove(self, name: str) -> bool:
        """Revoke a share; False if there is none of that name. Raises OSError."""
        rest = [each for each in self.all if each.name != name]
        found = len(rest) < len(self.all)
        if found:
            self._save(rest)
        return found

    def of(self, key: str) -> PageShare | None:
        """The share that a key belongs to."""
        digest = _digest(key)
        return next((each for each in self.all if hmac.compare_digest(each.digest, digest)), None)

    def started(self, share: PageShare, job: str) -> None:
        """Note a job that somebody has started. Raises OSError."""
        self._save(
            [
                msgspec.structs.replace(link, jobs=(*link.jobs, job)[-JOBS_MAX:])
                if link.digest == share.digest
                else link
                for link in self.all
            ]
        )

    def listen_on(self, port: int) -> None:
        """Save the port, so links survive a restart. Raises OSError."""
        if port != self.port:
            self.port = port
            self._save(self.all)

    def _save(self, shares: list[PageShare]) -> None:
        write_private(self._path, msgspec.json.encode(_Stored(self.port, shares)))
        self.all = shares


def _digest(key: str) -> str:
    return hashlib.sha256(key.encode()).hexdigest()
