"""`meshwit-cc COMPILER ARGUMENT...`: compiles on the mesh, or else runs the compiler here.

A build starts it once per file, so it imports only the launcher. `client.builds.server` does the work.
"""

import os
import sys

from meshwit.client.launching import launcher

USAGE = 'usage: meshwit-cc COMPILER ARGUMENT...\n\nCompile on all devices: make -j20 CC="meshwit-cc gcc"'


def main() -> None:
    """Run the command in `sys.argv`."""
    command = sys.argv[1:]
    if not command or command[0].startswith("-"):
        print(USAGE)
        sys.exit(0 if command in (["--help"], ["-h"]) else 2)
    launcher.restore_locale()
    if "-c" in command:
        launcher.use_shared_server("meshwit.client.builds.server", command, is_repeatable=True)
    launcher.become(command, os.environ)
