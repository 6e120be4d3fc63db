"""Runs the script of a temporary peer, here or in a worker of Dask or Ray.

Workers get this file as source, since bytecode crashes another version of Python. They may have an older one and no
meshwit, so it uses only the standard library.
"""

from __future__ import annotations

import importlib
import os
import subprocess
import sys
from collections import deque
from collections.abc import Callable
from typing import Any


def run_script(
    command: list[str], script: str, variable: str, options: dict[str, Any], is_cancelled: Callable[[], bool] = bool
) -> str:
    """Pass a script to a command, and return the end of its output.

    Args:
        variable: is set to the path of this interpreter.
        options: for `Popen`.
    """
    last: deque[bytes] = deque(maxlen=20)
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    variables = {**os.environ, variable: sys.executable}
    with subprocess.Popen(command, bufsize=0, env=variables, **pipes, **options) as process:
        assert process.stdin and process.stdout
        try:
            process.stdin.write(script.encode())
            process.stdin.close()
        except BrokenPipeError:
            pass
        for line in process.stdout:  # a peer writes one each second, and leaves when that fails
            last += [line] if line.strip() else []
            if is_cancelled():
                process.terminate()
                break
    return b"".join(last).decode(errors="replace")


def run_in_worker(script: str, variable: str, dask_key: str) -> str:
    """Run a script with bash; as the Dask task with this key, unless that is empty."""

    def is_cancelled() -> bool:  # Dask cannot interrupt a running task
        tasks = importlib.import_module("distributed").get_worker().state.tasks
        return getattr(tasks.get(dask_key), "state", "") != "executing"

    options = {"start_new_session": True}  # Ray kills a worker's group, which would leave the peer's files behind
    return run_script(["bash"], script, variable, options, is_cancelled if dask_key else bool)
