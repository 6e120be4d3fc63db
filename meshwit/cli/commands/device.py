"""`meshwit device`: show or set when your devices work for others, and with how much."""

import time
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.option_values import read_duration, read_size
from meshwit.cli.output.columns import format_table
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.model.display_text import one_line
from meshwit.model.sizes import rough_size
from meshwit.peer.control.views import DeviceLimits, DeviceLimitsView, When

app = CommandLine()


@app.command()
def device(
    name: Annotated[str, Argument(metavar="[NAME]", help="One of your devices; by default this one.")] = "",
    hours: Annotated[
        str | None, Option(metavar="HOURS", help="When it works for others: 'mon-fri 18-8; sat,sun', or always.")
    ] = None,
    cores: Annotated[int | None, Option(metavar="N", min=0, max=10_000, help="Cores for tasks; 0 for all.")] = None,
    memory: Annotated[str, Option(metavar="SIZE", help="Memory for tasks: 8GiB; 0 for all.")] = "",
    when: Annotated[When | None, Option(help="An additional condition for working, as for `meshwit up`.")] = None,
    rest: Annotated[str, Option(metavar="DURATION", help="Take no work from others for this long; 0 ends it.")] = "",
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Set the working hours, cores and memory of any of your devices. Without arguments, list them.

    Limits survive restarts. A device that is off applies them when it returns.
    """
    with report_errors(as_json):
        memory_bytes = read_size(memory, "--memory", allows_zero=True) if memory else None
        rest_s = read_duration(rest, "--rest") if rest else None
        rests_until = rest_s and time.time() + rest_s
        limits = DeviceLimits(hours=hours, cores=cores, memory_bytes=memory_bytes, when=when, rests_until=rests_until)
        client = connect_to_peer(home, on).client
        views = [client.limit_device(name, limits)] if name or limits != DeviceLimits() else client.device_limits()
    if as_json:
        print(msgspec.json.encode({"devices": views}).decode())
    else:
        print("\n".join(format_table(("name", "hours", "when", "cores", "memory", "note"), list(map(_cells, views)))))


def _cells(view: DeviceLimitsView) -> tuple[str, ...]:
    memory = rough_size(view.memory_bytes) if view.memory_bytes else "all"
    note = view.note if view.applied else "not confirmed yet"
    return tuple(
        one_line(cell, 200) for cell in (view.name, view.hours, view.when, str(view.cores or "all"), memory, note)
    )
