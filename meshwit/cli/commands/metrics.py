"""`meshwit metrics`: mesh and job metrics for Prometheus."""

from meshwit.cli.command_line import CommandLine
from meshwit.cli.local_peer import Home, On, report_errors
from meshwit.client.device.local_peer import connect_to_peer

app = CommandLine()


@app.command()
def metrics(on: On = "", home: Home = None) -> None:
    """Print mesh and job metrics in the Prometheus text format."""
    with report_errors(False):
        print(connect_to_peer(home, on).client.metrics(), end="")
