"""Test controllers by running scripts in the test process, with the code that the test imported.

    from meshwit.testing import scripts_with
    from primes import Primes

    scripts = scripts_with(Primes)


    def test_primes_are_counted(scripts):
        assert scripts.value("Primes.Count(0, 100)") == 25

Methods can also be called directly: `Primes().Count(0, 100)`, with `context_in(tmp_path)` for a `Context`.

No running peer is involved. Only this module needs pytest.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from meshwit.client.session import Session
from meshwit.files.blob_store import BlobStore
from meshwit.outcome import Outcome
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry, reference_of


class ScriptRuns:
    """Runs scripts for tests, in `session` with the controllers of `registry`."""

    def __init__(self, session: Session, registry: Registry) -> None:
        self.session = session
        self.registry = registry

    def run(self, script: str, **parameters: Any) -> Outcome:
        """Run a script and return its outcome, even if it fails. Raises ScriptError if it cannot run."""
        return self.session.run(script, **parameters)

    def value(self, expression: str) -> Any:
        """The value of an expression, such as the call of an activity. Raises AssertionError if it fails."""
        outcome = self.run(f"Job:Value() {{ Return({expression}); }}")
        assert outcome.state == "completed", str(outcome.error)
        return outcome.returned[0]


def context_in(folder: Path) -> Context:
    """A `Context` for calls of an activity's method, which may read and write in this folder."""
    return Context(BlobStore(folder / ".blobs"), [folder], folder / ".scratch")


def scripts_with(*controllers: type[Controller], workers: int = 1) -> Any:
    """A pytest fixture: `ScriptRuns` with these controllers in addition to the installed ones.

    There is one per test module, with `workers` worker processes. Raises TypeError for an invalid controller.
    """

    @pytest.fixture(scope="module")
    def scripts() -> Iterator[ScriptRuns]:
        tested = [each() for each in controllers]
        faults: dict[str, str] = {}
        registry = Registry([*tested, *installed().controllers.values()], faults)
        if wrong := [faults[name] for name in map(reference_of, tested) if name in faults]:
            raise TypeError("; ".join(wrong))
        with Session(workers=workers, registry=registry) as session:
            yield ScriptRuns(session, registry)

    return scripts
