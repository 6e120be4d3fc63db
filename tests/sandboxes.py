"""Finds sandbox tiers for tests."""

from pathlib import Path

import pytest

from meshwit.peer.exec.dedicated.sandbox import Sandbox, find_sandbox
from meshwit.system.sandbox.policy import SandboxLimits


def sandbox_of(tier: str, limits: SandboxLimits | None = None) -> Sandbox:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHWIT_SANDBOX", tier)
        found = find_sandbox(Path.home(), limits)
    if not found.tier:
        pytest.skip(found.problem)
    return found
