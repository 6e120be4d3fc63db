"""The start of `meshwit`, which hands `exec` to its server before the command line is imported."""

import os
import sys


def main() -> None:
    """Run the CLI on `sys.argv` and exit with its code."""
    if sys.argv[1:2] == ["exec"]:
        launcher = __import__("meshwit.client.launching.launcher", fromlist=["_"])
        launcher.restore_locale()
        if os.path.exists("/proc/self/ns"):  # the server forks, which is safe only on Linux
            launcher.use_shared_server("meshwit.cli.exec_server", sys.argv[1:])
    __import__("meshwit.cli.app", fromlist=["_"]).main()
