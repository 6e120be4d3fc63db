"""Evaluates Perl expressions in one process of the installed Perl, on the caller's device."""

import contextlib
import os
import shutil
import subprocess
import threading
import weakref
from pathlib import Path

from meshwit.programs.templates import Inputs, Replacement


class PerlProcess:
    """A Perl process that evaluates expressions.

    Thread-safe. Raises ValueError if Perl is missing or has ended, or an expression fails.
    """

    def __init__(self) -> None:
        if (perl := shutil.which("perl")) is None:
            raise ValueError("{= =} and the patterns of --plus need Perl, but there is no `perl` on the PATH")
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [perl, Path(__file__).with_suffix(".pl")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={"PERL_BADLANG": "0", **os.environ},
        )
        weakref.finalize(self, _stop, self._process)

    def compile(self, code: str) -> None:
        """Check the syntax of an expression."""
        self._ask(code)

    def evaluate(self, code: str, value: str, inputs: Inputs, total: int) -> Replacement:
        """Run an expression with `value` in `$_`."""
        return self._ask(code, value, str(inputs.number), str(inputs.slot), str(total), *inputs.values)

    def _ask(self, *strings: str) -> Replacement:
        requests, replies, line = self._process.stdin, self._process.stdout, b""
        assert requests and replies
        with self._lock, contextlib.suppress(OSError):
            requests.write(",".join(os.fsencode(string).hex() for string in strings).encode() + b"\n")
            requests.flush()
            line = replies.readline()
        if not line.endswith(b"\n"):
            raise ValueError("Perl has exited")
        error, text, skips, is_code = (os.fsdecode(bytes.fromhex(part)) for part in line.decode().split(","))
        if error:
            raise ValueError(error.strip())
        return Replacement(text, is_code=bool(is_code), skips_run=bool(skips))


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Let Perl flush the files that expressions have opened, unless one is still running."""
    assert process.stdin
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        process.stdin.close()
        process.wait(1)
    process.kill()
    process.wait()
