"""Compares the controllers of this process with those of the peers, for scripts with names that only one side knows."""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from meshwit.lang.diagnostics import Diagnostic
from meshwit.peer.control.views import PeerView
from meshwit.plugins.packages import package_of
from meshwit.plugins.registry import OWN, Registry

_UNKNOWN_TYPE: Final = "WIT202"
_UNKNOWN_ACTIVITY: Final = "WIT203"


def newer_than_peer(peers: Iterable[PeerView], registry: Registry, names: Iterable[str]) -> list[str]:
    """Controllers that were installed or replaced since the peer of this device started, as `Primes 1.2`.

    Args:
        names: the activities and types that are looked at.
    """
    there = next((one.controllers for one in peers if one.me), {})
    owners = {registry.owners.get(name) or registry.owners.get(f"type {name}") for name in names}
    found = []
    for reference in sorted(filter(None, owners)):
        package = registry.packages.get(package_of(reference))
        if package is None or reference.startswith(OWN) or registry.controllers[reference].missing():
            continue  # a peer does not list a controller whose modules it lacks
        if there.get(reference) != package.version:
            found.append(f"{_class_of(reference)} {package.version}")
    return found


def add_peer_hints(peers: Iterable[PeerView], registry: Registry, faults: Sequence[Diagnostic]) -> list[Diagnostic]:
    """Annotate script errors that a controller installed only on other peers may explain.

    An activity's name identifies its controller; a type may belong to any. A constructor name may also be a misspelt
    built-in, so its spelling suggestion is kept.
    """
    lacking: dict[tuple[str, str], list[PeerView]] = {}
    for peer in peers:
        for reference, version in peer.controllers.items() if peer.state == "alive" and not peer.me else ():
            if ":" in reference and reference not in registry.controllers:
                lacking.setdefault((reference, version), []).append(peer)
    unknown = {_prefix(one) for one in faults if one.code == _UNKNOWN_ACTIVITY}
    named = {key: having for key, having in lacking.items() if _class_of(key[0]).casefold() in unknown}
    prefixes = {_class_of(reference).casefold() for reference, _ in named}
    help = "; ".join(
        _install_hint(
            reference,
            version,
            having,
            is_installed=package_of(reference) in registry.packages and not reference.startswith(OWN),
        )
        for (reference, version), having in (named or lacking).items()
    )

    def add_hint(one: Diagnostic) -> Diagnostic:
        if one.code == _UNKNOWN_TYPE or (one.code == _UNKNOWN_ACTIVITY and _prefix(one) in prefixes):
            return msgspec.structs.replace(one, label="", help=help)
        if one.code == _UNKNOWN_ACTIVITY and not (_prefix(one) or one.help):
            return msgspec.structs.replace(one, help=help)
        return one

    return [add_hint(one) for one in faults] if help else list(faults)


def _prefix(fault: Diagnostic) -> str:
    """The part before the dot in an error's unknown name; empty if none."""
    name, dot, _ = fault.message.partition("`")[2].partition("`")[0].partition(".")
    return name.casefold() if dot else ""


def _install_hint(reference: str, version: str, having: Sequence[PeerView], *, is_installed: bool) -> str:
    """Say which peers have a controller, and how to get it here. `is_installed` is true if its package is here."""
    names = " and ".join(each.name for each in having)
    own = next((each.name for each in having if each.own), "")
    how = f"on {own}, type `meshwit install` with its folder" if own else "ask there for its package"
    has = "have" if len(having) > 1 else "has"
    if is_installed:
        return (
            f"{names} {has} the controller {_class_of(reference)} {version}, but the package here does not provide it: "
            "`meshwit activities` says whether it is disabled, and why"
        )
    return f"{names} {has} the controller {_class_of(reference)} {version}, which is not installed here: {how}"


def _class_of(reference: str) -> str:
    return reference.rpartition(":")[2]
