"""`meshwit metrics`: figures of the mesh and its jobs for Prometheus."""

from __future__ import annotations

from meshwit.cli.command_line import CommandLine
from meshwit.cli.local_peer import Home, On, errors_reported, reach

app = CommandLine()


@app.command()
def metrics(on: On = "", home: Home = None) -> None:
    """Print figures of the mesh and its jobs in the text format of Prometheus."""
    with errors_reported(False):
        print(reach(home, on).client.metrics(), end="")
