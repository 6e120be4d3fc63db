"""Brings this device's meshwit to its owner's other devices, one at a time."""

import secrets
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, cast

import msgspec

from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import CommandError, ExitCode
from meshwit.model.display_text import one_line
from meshwit.peer.control.views import PeerView
from meshwit.updates.messages import OfferedBuild, UpdateAnswer, UpdateState
from meshwit.updates.own_wheel import own_wheel
from meshwit.version import PROTOCOL, __version__

ASK_EVERY_S: Final = 1.0
ANSWER_WITHIN_S: Final = 60.0
"""Time for a device that is listed as running to answer, before it has the wheel."""
BACK_WITHIN_S: Final = 900.0
"""Time for a device to install, and perhaps to roll back."""


def update_devices(client: ControlClient, names: Sequence[str] = ()) -> None:
    """Update these devices, or all. A failed installation stops the rest. Raises CommandError and PeerError."""
    own = sorted((each for each in client.peers() if each.own and not each.me), key=lambda each: each.name)
    if unknown := set(names) - {each.name for each in own}:
        raise CommandError(f"{sanitize_name(min(unknown))} is not one of your other devices", "see `meshwit peers`")
    if not own:
        console.say("you have no other devices; `meshwit mine NAME` marks one as yours")
        return
    wheel = own_wheel()
    if wheel.version != __version__:
        raise CommandError(
            f"this checkout has meshwit {__version__}, but was installed as {wheel.version}",
            "install it again, so that its dependencies are current: pip install -e .",
        )
    build = OfferedBuild(secrets.token_hex(8), wheel.version, PROTOCOL, wheel.digest, len(wheel.data))
    with tempfile.TemporaryDirectory(dir=client.folder) as folder:  # the peer may have another temporary folder
        (file := Path(folder, wheel.name).absolute()).write_bytes(wheel.data)
        chosen = [each for each in own if each.name in names or not names]
        skipped = [sanitize_name(each.name) for each in chosen if not _update_device(client, each, build, file)]
    if skipped:
        raise CommandError(f"not updated: {', '.join(skipped)}", code=ExitCode.FAILED)


def _update_device(client: ControlClient, device: PeerView, build: OfferedBuild, wheel: Path) -> bool:
    """Return whether the device runs the build in the end. Raises CommandError if its installation fails."""
    name = sanitize_name(device.name)
    order = {"device": device.id, "build": msgspec.to_builtins(build), "wheel": str(wheel)}
    patience_s = 0.0 if device.state in ("dead", "left") else ANSWER_WITHIN_S
    answered_at, is_staged = time.monotonic(), False
    offset: int | None = None
    while True:
        answer: UpdateAnswer | None = client.call("update", cast(Any, UpdateAnswer | None), order | {"offset": offset})
        offset = None
        if answer is None:
            if time.monotonic() - answered_at < patience_s:
                time.sleep(ASK_EVERY_S)
                continue
            state = UpdateState.FAILED if is_staged else UpdateState.REFUSED
            reason = "has not reported back: look at its `meshwit up`" if is_staged else "is offline or out of reach"
            answer = UpdateAnswer(state, reason)
        answered_at, patience_s = time.monotonic(), max(patience_s, ANSWER_WITHIN_S)
        match answer.state:
            case UpdateState.RECEIVING:
                offset = answer.received
            case UpdateState.WAITING:
                if not is_staged:
                    console.say(f"{name} installs {build.version} when its running tasks and its own jobs have ended")
                is_staged, patience_s = True, BACK_WITHIN_S
                time.sleep(ASK_EVERY_S)
            case UpdateState.CURRENT:
                console.show(f"{name} now runs {build.version}" if is_staged else f"{name} is up to date")
                return True
            case UpdateState.REFUSED:
                console.show(f"{name} {one_line(answer.reason, 1000)}")
                return False
            case UpdateState.FAILED:
                message = f"{name} {one_line(answer.reason, 1000)}"
                raise CommandError(message, "no further device was updated", ExitCode.FAILED)
