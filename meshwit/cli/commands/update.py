"""`meshwit update`: bring this device's version to your other devices."""

from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine
from meshwit.cli.local_peer import report_errors
from meshwit.client.device.updating import update_devices
from meshwit.client.mesh import running_peer

app = CommandLine()


@app.command()
def update(
    names: Annotated[list[str] | None, Argument("DEVICE", "Devices to update; by default all of yours.")] = None,
) -> None:
    """Install this device's meshwit on your other devices, one at a time.

    Each device finishes its running tasks first. If the new version does not start there, the device returns to its
    previous one, and the update stops.
    """
    with report_errors(False):
        update_devices(running_peer(), names or ())
