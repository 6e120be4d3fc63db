"""A stored map may hold the assignments of its program among the globals of a script."""

import pickle
import sys
from types import ModuleType

from meshwit.pycall.worker.caller_settings import CallerSettings


def test_they_are_replayed_with_their_private_values(monkeypatch):
    monkeypatch.setattr(sys, "meta_path", [*sys.meta_path])
    monkeypatch.setitem(sys.modules, "service", service := ModuleType("service"))
    assignments = [("service.key", [("service", ("key",))], None, 0)]
    script = "raise AssertionError", {"__name__": "meshwit.pycall.assignments.places", "arguments": (assignments, [])}
    CallerSettings().take(
        {
            "calls": pickle.dumps([("builtins", "exec", script, {})]),
            "private_assignments": pickle.dumps({"service.key": pickle.dumps("secret")}),
            "initializer": b"",
            "settings": b"",
        }
    )
    assert service.key == "secret"
