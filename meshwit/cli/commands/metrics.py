"""`meshwit metrics`: mesh and job metrics for Prometheus."""

from __future__ import annotations

from meshwit.cli.command_line import CommandLine
from meshwit.cli.local_peer import Home, On, errors_reported
from meshwit.client.device.local_peer import reach

app = CommandLine()


@app.command()
def metrics(on: On = "", home: Home = None) -> None:
    """Print mesh and job metrics in the Prometheus text format."""
    with errors_reported(False):
        print(reach(home, on).client.metrics(), end="")
