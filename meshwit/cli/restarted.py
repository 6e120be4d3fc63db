"""Restart `meshwit up` on failure, for systems that do not do so themselves.

python -m meshwit.cli.restarted [NAME=VALUE ...] [options of `meshwit up`]
"""

import itertools
import os
import subprocess
import sys
import time
from collections.abc import Sequence

from meshwit.system import SYSTEM
from meshwit.system.login_services import RESTART_AFTER_S, USAGE_CODE


def run_restarted(command: Sequence[str], pause_s: float = RESTART_AFTER_S) -> int:
    """Rerun the command until it succeeds or has a usage error; return its exit code. It must start Python."""
    options = SYSTEM.python_options(os.environ, detached=False)
    while True:
        code = subprocess.call(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **options
        )
        if code in (0, USAGE_CODE):
            return code
        time.sleep(pause_s)


if __name__ == "__main__":
    assignments = list(itertools.takewhile(lambda word: "=" in word and word[0] != "-", sys.argv[1:]))
    os.environ.update(assignment.partition("=")[::2] for assignment in assignments)
    sys.exit(run_restarted([sys.executable, "-m", "meshwit", "up", *sys.argv[1 + len(assignments) :]]))
