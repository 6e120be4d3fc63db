"""Find installed controllers through the `meshwit.controllers` entry points.

Built-in controllers are listed here as well as in `pyproject.toml`, so that an uninstalled checkout works and worker
processes start without scanning all distributions.

A broken third-party controller is disabled with a warning, which affects only its activities. If two claim the same
name, the one installed later is disabled.
"""

import logging
import math
import os
from collections.abc import Iterable
from functools import cache
from importlib.metadata import EntryPoint, entry_points

from meshwit.lazy import is_installed
from meshwit.plugins import packages as package_index
from meshwit.plugins.controller import Controller
from meshwit.plugins.packages import installed_packages, package_of
from meshwit.plugins.registry import OWN, Registry, load_controller

GROUP = package_index.GROUP
ADVICE_START = ". Install `"
"""Separates the cause of a fault from the advice on a missing library."""
BUILT_IN = {
    "variables": "meshwit.plugins.variables:Variables",
    "special": "meshwit.plugins.special:Special",
    "parallel": "meshwit.plugins.special:Parallel",
    "transform": "meshwit.plugins.special:Transform",
    "collections": "meshwit.plugins.collections:Collections",
    "maps": "meshwit.plugins.collections:Maps",
    "json": "meshwit.plugins.collections:Json",
    "math": "meshwit.plugins.mathematics:Math",
    "random": "meshwit.plugins.mathematics:Random",
    "grid": "meshwit.plugins.grid:Grid",
    "matrices": "meshwit.plugins.matrices:Matrices",
    "python": "meshwit.plugins.python:Python",
    "programs": "meshwit.plugins.programs.controller:Programs",
    "files": "meshwit.plugins.files:Files",
    "text": "meshwit.plugins.text:Text",
    "tables": "meshwit.plugins.tables:Tables",
    "image": "meshwit.plugins.image.controller:Images",
    "sql": "meshwit.plugins.sql.controller:Sql",
    "documents": "meshwit.plugins.documents.controller:Documents",
    "charts": "meshwit.plugins.charts.controller:Charts",
    "video": "meshwit.plugins.video.controller:Videos",
    "renderer": "meshwit.plugins.renderer.controller:Renderer",
    "render": "meshwit.plugins.blender.controller:Render",
    "scenes": "meshwit.plugins.blender.scenes:Scenes",
}


_log = logging.getLogger(__name__)


class BrokenController(Exception):  # noqa: N818 - the name says it
    """A controller that ships with meshwit could not be loaded. Names it and the cause."""


def installed_references() -> dict[str, str]:
    """Entry point name -> `module:class`, built-in ones first, then by the time of their installation."""
    return _references(entry_points(group=GROUP))


def _references(points: Iterable[EntryPoint]) -> dict[str, str]:
    found: dict[str, str] = dict(BUILT_IN)
    for point in sorted(points, key=lambda point: (_installed_at(point), point.name, point.value)):
        earlier = found.get(point.name)
        found[point.name if earlier in (None, point.value) else f"{point.name} ({_origin(point)})"] = point.value
    return found


def _installed_at(point: EntryPoint) -> float:
    try:
        return os.stat(vars(point.dist)["_path"]).st_mtime  # the folder that the installer made for the distribution
    except OSError, TypeError, KeyError:
        return math.inf


def _origin(point: EntryPoint) -> str:
    return point.dist.name if point.dist is not None else point.value


@cache
def installed() -> Registry:
    """The registry of all installed controllers that work, made once per process. Warns of the others.

    Raises:
        BrokenController: a controller that ships with meshwit cannot be used.
    """
    registry, faults = load_all()
    for reference, fault in faults.items():
        if reference.startswith(OWN):
            raise BrokenController(fault)
        _log.warning("%s", fault)
    return registry


def load_all() -> tuple[Registry, dict[str, str]]:
    """Load the installed controllers. Returns those that work, and a sentence about each other one by its reference."""
    points = entry_points(group=GROUP)
    packages = installed_packages(points)  # before the imports: a package replaced meanwhile then counts as replaced
    controllers: list[Controller] = []
    faults: dict[str, str] = {}
    for reference in _references(points).values():
        try:
            controllers.append(load_controller(reference))
        except (Exception, SystemExit) as reason:
            why = f"{type(reason).__name__}: {reason}{_advise_on_import(reference, reason)}"
            faults[reference] = f"the controller {reference} is disabled until it is fixed: {why}"
    return Registry(controllers, faults, packages), faults


def _advise_on_import(reference: str, reason: BaseException) -> str:
    """The end of the sentence about a controller whose file imports a library that this device lacks; else empty."""
    module = (reason.name or "").partition(".")[0] if isinstance(reason, ModuleNotFoundError) else ""
    if not module or module == package_of(reference) or is_installed(module):
        return ""
    return (
        f"{ADVICE_START}{module}` here. Or, so that only the devices that run the activities need it, import it "
        "inside them and list it in the controller's `modules`"
    )
