"""Benchmark through the local peer, which publishes the result to all others.

If the peer cannot respond, the functions return None and the caller measures directly.
"""

from pathlib import Path

from meshwit.bench.score_cache import cached_scores
from meshwit.bench.scores import Scores
from meshwit.cli.output.terminal import sanitize
from meshwit.client.connection.control_client import ControlClient, NoAnswerError, find_all
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.api import PeerError, RateView


def running_peer(home: Path | None = None) -> ControlClient | None:
    """The first peer of this device that answers. All peers of a user share their measurements."""
    running, _ = find_all(home)
    return running[0].client if running else None


def request_scores(peer: ControlClient, folder: Path, fingerprint: str) -> Scores | None:
    """The scores of this device, measured now by the peer; None if it cannot answer, or stores them elsewhere.

    Args:
        peer: a peer on this device.
        folder: our cache folder; the peer uses the same unless it was started in another environment.
        fingerprint: fingerprint of the hardware.

    Raises:
        CommandError: the peer refuses, with the reason.
    """
    before = cached_scores(folder, fingerprint)
    try:
        peer.bench()
    except NoAnswerError:
        return None
    except PeerError as error:
        raise CommandError(sanitize(error.message), error.hint, ExitCode.FAILED) from None
    after = cached_scores(folder, fingerprint)
    if after is None or (before is not None and after.measured_at <= before.measured_at):
        return None
    return after


def request_rate(peer: ControlClient, activity: str) -> RateView | None:
    """The rate of this device at an activity, measured now by the peer; None if it cannot answer.

    Raises:
        CommandError: the peer has no rate, with the reason.
    """
    try:
        return peer.rate(activity)
    except NoAnswerError:
        return None
    except PeerError as error:
        raise CommandError(sanitize(error.message), error.hint, ExitCode.FAILED) from None
