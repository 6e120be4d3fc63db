from __future__ import annotations

import asyncio

import pytest

from tests.peer.mesh import small_peers


@pytest.fixture
def in_lab(monkeypatch, tmp_path):
    """Runs a coroutine function with a lab of real peers on loopback. Its jobs are detached when its task ends."""
    small_peers.alone_on_this_device(monkeypatch, tmp_path)
    monkeypatch.setattr(small_peers, "LIMIT_S", 180.0)
    monkeypatch.setattr(small_peers, "PATIENCE_S", 60.0)
    return lambda test: small_peers.in_a_lab(tmp_path, lambda lab: asyncio.create_task(test(lab)))
