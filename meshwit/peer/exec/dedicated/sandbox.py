"""The sandbox of this device: finds a tier that works, and starts commands in it."""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import IO, Final

import msgspec

from meshwit.peer.exec import process_start
from meshwit.peer.exec.shared_directory import ProcessDirectory
from meshwit.plugins.programs.versions import ANSWER_BYTES_MAX
from meshwit.requirements.allowed_functions import SANDBOX
from meshwit.system import SYSTEM
from meshwit.system.sandbox.policy import SandboxLimits, SandboxPolicy, is_within, readable_paths
from meshwit.system.sandbox.tiers import TIER_VARIABLE, candidate_tiers

COMMAND_S_MAX: Final = 60.0
"""Time for a short command such as a version query, with the start of its sandbox on a busy device."""


class Sandbox(msgspec.Struct, frozen=True):
    """How this device confines other people's code.

    Attributes:
        tier: empty if none works, and then such code is refused.
        problem: why stronger tiers do not work.
        limits: the owner's.
        cpus, variables: see `SandboxPolicy`.
    """

    tier: str
    problem: str = ""
    readable: tuple[str, ...] = ()
    limits: SandboxLimits = SandboxLimits()
    cpus: tuple[int, ...] = ()
    variables: tuple[tuple[str, str], ...] = ()

    def capabilities(self) -> dict[str, object]:
        """What the device advertises."""
        return {SANDBOX: self.tier} if self.tier else {}

    def policy_for(self, folder: Path) -> SandboxPolicy:
        """Set up one sandbox in an empty folder. Raises OSError."""
        policy = SandboxPolicy(
            self.tier, os.path.realpath(folder), self.readable, self.limits, cpus=self.cpus, variables=self.variables
        )
        policy.make_folders()
        return policy

    def run(self, command: Sequence[str]) -> tuple[int, bytes]:
        """Run a short command in a sandbox of its own; a `versions.RunCommand`."""
        with ProcessDirectory(Path(tempfile.gettempdir())) as folder, tempfile.TemporaryFile() as output:
            merged = ["/bin/sh", "-c", 'exec "$@" </dev/null >&2', "sh", *command]
            with _end_afterwards(start_sandboxed(self.policy_for(folder), merged, output)) as warden:
                code = warden.wait(COMMAND_S_MAX)
            output.seek(0)
            return code, output.read(ANSWER_BYTES_MAX)


@contextlib.contextmanager
def _end_afterwards(started: process_start.StartedProcess) -> Iterator[subprocess.Popen[bytes]]:
    with started.popen:
        try:
            yield started.popen
        finally:
            for descriptor in started[1:]:
                os.close(descriptor)


def start_sandboxed(policy: SandboxPolicy, command: Sequence[str], errors: IO[bytes]) -> process_start.StartedProcess:
    """Start a command's warden. Closing the lifeline ends both; never kill the warden. Raises OSError."""
    arguments = [msgspec.json.encode(policy).decode(), *command]
    return process_start.start(errors, "meshwit.system.sandbox.warden", arguments, has_lifeline=True)


def find_sandbox(keys: Path, limits: SandboxLimits | None = None) -> Sandbox:
    """The strongest tier in which this Python starts; `keys` is the peer's folder. Blocks on first use."""
    readable = readable_paths()
    for private in (keys, Path.home(), SYSTEM.cache_folder()):
        for path in readable:
            if is_within(private.resolve(), [os.path.realpath(path)]):
                return Sandbox("", f"sandboxes must read {path}, which contains the private folder {private}")
    return Sandbox(*_working_tier(tuple(candidate_tiers()), readable), readable, limits or SandboxLimits())


@cache
def _working_tier(tiers: tuple[str, ...], readable: tuple[str, ...]) -> tuple[str, str]:
    problems: list[str] = []
    for tier in tiers:
        try:
            code, output = Sandbox(tier, readable=readable).run([sys.executable, "-P", "-c", "import meshwit"])
        except (OSError, subprocess.TimeoutExpired) as error:
            code, output = 1, str(error).encode(errors="replace")[-200:]
        if code == 0:
            return tier, "; ".join(problems)
        last_line = output.decode(errors="replace").strip().rpartition("\n")[2]
        problems.append(f"{tier}: {last_line or f'exit code {code}'}")
    chosen = f" called {os.environ[TIER_VARIABLE]}" if os.environ.get(TIER_VARIABLE) else ""
    return "", "; ".join(problems) or f"meshwit has no sandbox{chosen} for {SYSTEM.title}"
