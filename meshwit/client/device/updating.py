"""Brings this device's meshwit to its owner's other devices, one at a time."""

import time
from collections.abc import Callable, Sequence
from typing import Final

from meshwit.client import console
from meshwit.client.device.controller_install import STARTED
from meshwit.client.device.peer_names import device_requirement, sanitize_name
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.mesh import peers
from meshwit.model.display_text import one_line
from meshwit.peer.control.views import PeerView
from meshwit.updates.own_wheel import own_wheel
from meshwit.updates.staging import CURRENT, INSTALLING, UPDATED, WAITING, stage_update, update_state

ANSWER_WITHIN_S: Final = 300.0
BACK_WITHIN_S: Final = 900.0


def update_devices(names: Sequence[str] = ()) -> None:
    """Update these devices, or all. A failed installation stops the rest. Raises CommandError and PeerError."""
    own = sorted((each for each in peers() if each.own and not each.me), key=lambda each: each.name)
    if unknown := set(names) - {each.name for each in own}:
        raise CommandError(f"{sanitize_name(min(unknown))} is not one of your other devices", "see `meshwit peers`")
    if not own:
        console.say("you have no other devices; `meshwit mine NAME` marks one as yours")
        return
    wheel, skipped = own_wheel(), []
    for device in (each for each in own if each.name in names or not names):
        name = sanitize_name(device.name)
        if device.state != "alive":
            state = "is offline"
        elif device.version == "0.1.0":
            state = "has version 0.1.0, which cannot update itself: update it by hand once"
        elif (state := _call(device, stage_update, *wheel)) == WAITING:
            console.say(f"{name} installs {wheel.version} when its running tasks and its own jobs have ended")
            if (state := _await_result(device)) != UPDATED:
                raise CommandError(f"{name} {state}", "no further device was updated", ExitCode.FAILED)
        console.show(f"{name} {f'now runs {wheel.version}' if state == UPDATED else state}")
        skipped += [] if state in (UPDATED, CURRENT) else [name]
    if skipped:
        raise CommandError(f"not updated: {', '.join(skipped)}", code=ExitCode.FAILED)


def _call(
    device: PeerView, function: Callable[..., str], *arguments: object, timeout_s: float = ANSWER_WITHIN_S
) -> str:
    try:
        with Executor(requires=device_requirement(device.name)) as executor:
            return one_line(executor.submit(function, device.id, *arguments).result(timeout_s), 1000)
    except Exception as reason:  # any error of the call or its transport
        return f"did not answer: {one_line(str(reason), 400) or 'it is resting or busy'}"


def _await_result(device: PeerView) -> str:
    seen_at = time.monotonic()
    while time.monotonic() - seen_at < BACK_WITHIN_S:
        time.sleep(1.0)
        now = next((each for each in peers() if each.id == device.id and each.state == "alive"), None)
        if now and now.capabilities.get(STARTED) == device.capabilities.get(STARTED):
            seen_at = time.monotonic()
        elif now and not (state := _call(now, update_state, timeout_s=60)).startswith((WAITING, INSTALLING, "did not")):
            return state or "has no record of the update"
    return "has not reported back: look at its `meshwit up`"
