"""Stores the packages that a Python job needs on devices that outlast its submitter."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

import msgspec

from meshwit.client.connection.control_client import ControlClient
from meshwit.environments.descriptions import CallerPython
from meshwit.environments.inventory import inventory_of
from meshwit.environments.repacking import write_wheel
from meshwit.environments.sent_packages import pack_metadata, pin_portable
from meshwit.files.blob_store import BlobStore
from meshwit.peer.delivery.stored_callers import PackageSurvey


def store_packages(
    peer: ControlClient, store: BlobStore, python: CallerPython, modules: Iterable[str], view_arch: str = ""
) -> list[tuple[str, int]]:
    """Return the blob of `sent_packages`, then the wheels for these modules. Raises OSError and PeerError.

    Args:
        view_arch: see `PackageSurvey`.
    """
    inventory, wheels = inventory_of(python.folders), {}
    pins = pin_portable(python, modules)
    survey = msgspec.to_builtins(PackageSurvey(python.version, pins, view_arch))
    for name in peer.call("lacking-packages", list[str], survey) if pins else ():
        wheel = store.put_written(partial(write_wheel, inventory.packages[name]))
        wheels[name] = wheel.hash, wheel.size
    metadata = store.put(pack_metadata(inventory, wheels))
    return [(metadata.hash, metadata.size), *wheels.values()]
