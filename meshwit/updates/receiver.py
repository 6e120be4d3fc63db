"""Answers the offers of an update, and stages the wheel that they bring."""

import os
import sys
import time
from importlib import metadata
from pathlib import Path
from typing import Final

from packaging.version import InvalidVersion, Version

from meshwit.updates.messages import OfferedBuild, UpdateAnswer, UpdateOffer, UpdateState
from meshwit.updates.own_wheel import OwnWheel, is_checkout, own_wheel
from meshwit.updates.staging import TRIAL_VARIABLE, StagingFolder
from meshwit.version import PROTOCOL, __version__

SENDER_GONE_S: Final = 30.0
"""Silence after which another sender may begin. Without it, two would discard each other's data for ever."""


class UpdateReceiver:
    """The receiving side of one peer. Its calls block, and must not overlap.

    Attributes:
        staged: the build that waits for the peer to stop.
    """

    def __init__(self, peer: str) -> None:
        self.staged: OfferedBuild | None = None
        self._folder = StagingFolder(peer)
        self._arriving: OfferedBuild | None = None
        self._offered_at = 0.0
        self._wheel = bytearray()

    def answer(self, offer: UpdateOffer) -> UpdateAnswer:
        """Handle an offer from one of the owner's devices."""
        try:
            return self._advance(offer)
        except (OSError, ImportError, InvalidVersion) as error:
            self._arriving, self._wheel = None, bytearray()
            return UpdateAnswer(UpdateState.REFUSED, f"cannot prepare the update: {error}")

    def _advance(self, offer: UpdateOffer) -> UpdateAnswer:
        build = offer.build
        # Neither peer is there to stay. An offer of another build gets its turn after the restart.
        if self.staged is not None or os.environ.get(TRIAL_VARIABLE):
            return UpdateAnswer(UpdateState.WAITING)
        if build != self._arriving:
            if self._arriving is not None and time.monotonic() - self._offered_at < SENDER_GONE_S:
                return UpdateAnswer(UpdateState.REFUSED, "is receiving another update: try again in a minute")
            if final := self._judge(build):
                return final
            self._arriving, self._wheel = build, bytearray()
        self._offered_at = time.monotonic()
        if offer.offset == len(self._wheel):
            self._wheel += offer.data[: build.size - len(self._wheel)]
        if len(self._wheel) < build.size:
            return UpdateAnswer(UpdateState.RECEIVING, received=len(self._wheel))
        self._folder.stage(build.attempt, own_wheel(), OwnWheel(build.version, build.digest, bytes(self._wheel)))
        self.staged, self._wheel = build, bytearray()
        return UpdateAnswer(UpdateState.WAITING)

    def _judge(self, build: OfferedBuild) -> UpdateAnswer | None:
        """The final answer to a build, or None if it should be installed."""
        # The files alone are not enough: they may have been replaced since this peer started.
        if (build.protocol, build.version) == (PROTOCOL, __version__) and build.digest == own_wheel().digest:
            return UpdateAnswer(UpdateState.CURRENT)
        if failure := self._folder.read_failure(build.attempt):
            return UpdateAnswer(UpdateState.FAILED, failure)
        if (build.protocol, Version(build.version)) < (PROTOCOL, Version(__version__)):
            reason = f"has a newer meshwit, {__version__} with protocol {PROTOCOL}: run `meshwit update` there"
        elif Version(build.version) < Version(installed := metadata.version("meshwit")):
            reason = f"has installed the newer meshwit {installed}: restart its peer, and run `meshwit update` there"
        elif is_checkout():
            reason = "runs from a checkout: update it with git"
        elif not os.access(Path(__file__).parents[2], os.W_OK):
            reason = f"may not change its installation in {sys.prefix}: update it by hand"
        else:
            return None
        return UpdateAnswer(UpdateState.REFUSED, reason)
