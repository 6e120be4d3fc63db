"""The current `member` record of this peer, in one place, since its addresses change while it runs."""

from typing import Any

import msgspec

from meshwit.peer.mesh.peer_records import MemberProfile


class OwnMember:
    """The `member` record of this peer."""

    def __init__(self, profile: MemberProfile) -> None:
        self.profile = profile

    def change(self, **fields: Any) -> None:
        """Replaces fields of the record."""
        self.profile = msgspec.structs.replace(self.profile, **fields)
