"""`meshwit up` as a process, with a peer that has no mesh behind it: `fake_up.py --home FOLDER --name NAME ...`."""

import sys

from meshwit.cli.app import main
from meshwit.cli.commands import up
from meshwit.client.device import background_peer
from meshwit.client.device.up_options import as_arguments
from tests.fake_peer import RunnableFake


def run() -> None:
    """All of the command line is the real one but for what `up` makes."""
    up._make = lambda: RunnableFake
    background_peer.up_command = lambda options: [sys.executable, __file__, *as_arguments(options)]
    sys.argv[1:1] = ["up"]
    main()


if __name__ == "__main__":
    run()
