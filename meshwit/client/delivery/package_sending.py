"""Stores the packages that a Python job needs on devices that outlast its submitter, as wheels."""

import contextlib
import os
from collections.abc import Collection
from functools import partial
from typing import Any

import msgspec

from meshwit.client.connection.control_client import ControlClient
from meshwit.environments.descriptions import CallerPython, PackagePin
from meshwit.environments.inventory import inventory_of
from meshwit.environments.package_order import Need, describe_left_out, find_budget, rank_packages
from meshwit.environments.repacking import write_wheel
from meshwit.environments.sent_packages import pack_metadata, pin_portable
from meshwit.files.blob_store import BlobStore
from meshwit.model.delivery import DeliveryTerms
from meshwit.peer.delivery.stored_callers import PackageSurvey


class WheelSending:
    """Collects the wheels that the owner's other devices lack. Methods raise OSError, ValueError and PeerError.

    Args:
        modules: the top-level modules that the job is known to import.
    """

    def __init__(self, peer: ControlClient, store: BlobStore, python: CallerPython, modules: Collection[str]) -> None:
        self._peer, self._store, self._python, self._modules = peer, store, python, modules
        self._inventory = inventory_of(python.folders)
        self._used: dict[str, tuple[str, int]] = {}
        self._others: dict[str, tuple[str, int]] = {}
        self._left_out = ""

    def add_used(self, view_arch: str = "") -> None:
        """Store the packages that the job needs in any case. `view_arch` is as in `PackageSurvey`."""
        for pin in self._list_lacking(pin_portable(self._python, self._modules), view_arch):
            self._used[pin.name] = self._store_wheel(pin)

    def add_others(self, view_arch: str = "") -> None:
        """Store the further packages, as far as they fit beside those."""
        needs = rank_packages(self._inventory, self._modules, self._python.declared.requirements)
        packages = (self._inventory.packages[name] for name, need in needs.items() if need is not Need.USED)
        pins = [each.pin for each in packages if each.pin.tags and not each.is_editable and each.name != "meshwit"]
        budget, left_out = find_budget(os.environ, self._ask_for_room(pins, view_arch)), []
        room = budget.size - sum(size for _, size in self._used.values())
        for pin in sorted(self._list_lacking(pins, view_arch), key=lambda pin: (needs[pin.name], pin.size)):
            if pin.size <= room:
                with contextlib.suppress(FileNotFoundError):  # a damaged package must not stop a job that never uses it
                    self._others[pin.name] = self._store_wheel(pin)
                    room -= pin.size
            if pin.name not in self._others:
                left_out.append(pin.name)
        self._left_out = describe_left_out({budget.reason: left_out})

    def complete(self, terms: DeliveryTerms) -> tuple[DeliveryTerms, str]:
        """Return the terms with the wheels, and the hash of their `sent_packages`."""
        wheels = self._used | self._others
        metadata = self._store.put(pack_metadata(self._inventory, wheels))
        inputs = [*terms.inputs, (metadata.hash, metadata.size), *wheels.values()]
        changed = {"inputs": inputs, "package_blobs": list(self._others.values()), "left_out": self._left_out}
        return msgspec.structs.replace(terms, **changed), metadata.hash

    def _ask_for_room(self, pins: list[PackagePin], view_arch: str) -> int:
        return self._peer.call("package-room", int, self._make_survey(pins, view_arch))

    def _list_lacking(self, pins: list[PackagePin], view_arch: str) -> list[PackagePin]:
        lacking = self._peer.call("lacking-packages", list[str], self._make_survey(pins, view_arch)) if pins else []
        return [pin for pin in pins if pin.name in lacking]

    def _make_survey(self, pins: list[PackagePin], view_arch: str) -> Any:
        return msgspec.to_builtins(PackageSurvey(self._python.version, pins, view_arch))

    def _store_wheel(self, pin: PackagePin) -> tuple[str, int]:
        wheel = self._store.put_written(partial(write_wheel, self._inventory.packages[pin.name]))
        return wheel.hash, wheel.size
