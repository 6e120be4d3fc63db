"""The dashboard's port and the digests of its tokens, stored so that tabs and bookmarks survive a restart."""

import contextlib
import hashlib
import time
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import write_private
from meshwit.system import SYSTEM

FILE_NAME: Final = "browsers.json"
BROWSERS_MAX: Final = 64
VALID_S: Final = 90 * 86_400


class _Stored(msgspec.Struct, frozen=True):
    port: int = 0
    expiries: dict[str, float] = {}


class RememberedBrowsers:
    """The browsers that the owner has let in.

    Attributes:
        port: the one in their bookmarks; 0 if there are none.
    """

    def __init__(self, folder: Path) -> None:
        self._file, stored = folder / FILE_NAME, _Stored()
        with contextlib.suppress(OSError, ValueError):
            stored = msgspec.json.decode(self._file.read_bytes(), type=_Stored)
        self._expiries = {digest: at for digest, at in stored.expiries.items() if at > time.time()}
        self.port = stored.port if self._expiries else 0

    def add(self, authorization: bytes) -> None:
        """Remember a token, if the disk allows it."""
        self._expiries = dict(list(self._expiries.items())[1 - BROWSERS_MAX :])
        self._expiries[hashlib.sha256(authorization).hexdigest()] = time.time() + VALID_S
        with contextlib.suppress(OSError):
            write_private(self._file, msgspec.json.encode(_Stored(self.port, self._expiries)))

    def admits(self, authorization: bytes, client_port: int) -> bool:
        """While the peer was stopped, another user could serve a page on its port and read the token. So the
        connection must also be this user's, where the system reveals that."""
        is_known = self._expiries.get(hashlib.sha256(authorization).hexdigest(), 0) > time.time()
        return is_known and SYSTEM.is_own_connection(client_port, self.port)

    def forget(self) -> None:
        """Revoke all tokens."""
        self._expiries, self.port = {}, 0
        with contextlib.suppress(OSError):
            self._file.unlink()
