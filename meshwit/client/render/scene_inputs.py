"""Resolve the inputs of `meshwit render`: the scene, its files, its plan and the Blender version.

Without a suitable local Blender, another device reads the scene. Its response is verified against the scene, since
it determines which local files are sent and where frames are written.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.client import console
from meshwit.client.connection.control_client import first_peer
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.task_errors import StreamEndedError, TaskError
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.display_text import DEVICES_NAMED_MAX, group_reasons, list_some, sanitize
from meshwit.peer.control.views import PeerView
from meshwit.plugins.blender.blend_file import find_strings, version_of
from meshwit.plugins.blender.inside.file_names import caches_of, files_at, is_hidden
from meshwit.plugins.blender.installations import blender_capabilities, blender_for, installed_blenders
from meshwit.plugins.blender.projects import find_project
from meshwit.plugins.blender.render_work import RenderRequest
from meshwit.plugins.blender.scene_archive import (
    SHOWN_MAX,
    UsedFiles,
    digest_of,
    external_settings,
    hidden_files_error,
    used_by,
    version_for_opening,
)
from meshwit.plugins.blender.scene_types import ScenePlanValue
from meshwit.plugins.blender.scenes import check_film, plan_scene
from meshwit.plugins.blender.stored_scenes import StoredScene, split_caches, store_scene, store_whole
from meshwit.plugins.blender.version_choice import Version, requirement, versions_for, versions_in
from meshwit.requirements.parser import parse_requirement

_RESTING: Final = "(resting)"
"""Key of the reason why a device takes no work now; no capability can have this name."""


class FoundScene(NamedTuple):
    """A renderable scene.

    Attributes:
        versions: compatible Blender versions, best first.
        devices: capabilities by device name.
        source: fingerprint of the scene and its files.
        store: prepares the scene for other devices and bakes its simulations. Caches are sent per frame if the
            argument is true.
    """

    plan: ScenePlanValue
    versions: list[Version]
    devices: Mapping[str, Mapping[str, object]]
    source: str
    store: Callable[[bool], StoredScene]
    files: Sequence[Path]

    def devices_with(self, versions: Sequence[Version], *, own: bool = False) -> list[str]:
        """Names of devices with one of these versions; with `own`, only those with the same owner."""
        found = [name for name, each in self.devices.items() if not set(versions_in(each)).isdisjoint(versions)]
        return [name for name in found if self.devices[name].get("mine")] if own else found

    def availability(self, names: Sequence[str]) -> tuple[int, str]:
        """How many of these devices take work now, and a line that says so."""
        resting = {name: str(reason) for name in names if (reason := self.devices[name].get(_RESTING))}
        working = [name for name in names if name not in resting]
        start = f"rendering on {list_some(working, DEVICES_NAMED_MAX)}" if working else "no device can render now"
        return len(working), start + "".join(f"; not on {name}: {reason}" for name, reason in group_reasons(resting))


def find_scene(executor: Executor, request: RenderRequest, unsaved: Path | None = None) -> FoundScene:
    """Find a scene and its files.

    Args:
        unsaved: a sibling file holding its current state in Blender.

    Raises:
        ValueError, RuntimeError, CommandError: no device can render it, or files are missing.
        OSError: it cannot be read.
    """
    file, scene, condition = Path(request.blend), request.settings.scene, request.queue.requires
    devices = _devices(executor, condition)
    content = unsaved or file
    saved_by = version_of(content)
    least = versions_for(saved_by, (), devices)[:1]
    own = blender_for(saved_by, installed_blenders())
    if own is None:
        helped = executor.options(requires=join_requirements(requirement(least, ()), condition))
        return _inspect_remotely(helped, content.resolve(), request, devices)
    used = used_by(content, scene, ignore_missing=request.ignore_missing)
    if unsaved:
        used = used._replace(files=[*used.files, *sorted(files_at(caches_of(file.resolve())))])
    plan = plan_scene(content.absolute(), scene, request.frames, request.settings.camera)
    if plan.film:
        _refuse_film(check_film(content.absolute(), scene, request.settings.percent))
    versions = versions_for((own.version[0], own.version[1]) if used.absolute else saved_by, plan.needs, devices)
    baking = executor.options(requires=join_requirements(requirement(versions[:1], plan.needs), condition))
    return FoundScene(
        plan,
        versions,
        devices,
        digest_of([content, *used.files], used.colours),
        cache(partial(_store, baking, file, content, used, plan)),
        [file.resolve(), *used.files],
    )


def _refuse_film(reason: str) -> None:
    if reason:
        raise CommandError(
            sanitize(f"Blender cannot encode this video of {reason}"),
            "change the scene's output settings, or --percent",
        )


def _store(
    executor: Executor, file: Path, content: Path, used: UsedFiles, plan: ScenePlanValue, by_frame: bool
) -> StoredScene:
    blobs, reads = BlobStore(user_folder()), plan.reads if by_frame else []
    if not used.unbaked:
        return store_whole(file, used, blobs, content, reads)
    return split_caches(
        _bake(executor, store_whole(file, used, blobs, content), used.unbaked, plan.scene), blobs, reads
    )


def _bake(executor: Executor, stored: StoredScene, unbaked: Sequence[str], scene: str) -> StoredScene:
    """A scene after a device has baked its simulations."""
    if not unbaked:
        return stored
    console.say(f"baking {', '.join(unbaked)}")
    return StoredScene(result_of(executor.submit("Render.Bake", stored.scene, scene, stored.files)), stored.files)


def _inspect_remotely(
    executor: Executor, file: Path, request: RenderRequest, devices: Mapping[str, Mapping[str, object]]
) -> FoundScene:
    """Read the scene on another device, sending the files it reports missing until it has them all."""
    scene, camera, ignore_missing = request.settings.scene, request.settings.camera, request.ignore_missing
    colours, settings = external_settings(file)
    project = find_project(file)
    files, blobs = [file, *sorted(files_at(caches_of(file))), *settings], BlobStore(user_folder())
    while True:
        stored = store_scene(files, blobs, colours=colours)
        asked = executor.submit("Render.Plan", stored.scene, scene, request.frames, stored.files, camera)
        plan: ScenePlanValue = result_of(asked)
        names = {path: max(Path(path).name.split("<#>"), key=len) for path in plan.missing}
        templates = {each: each if project is None else project.template_of(each, file) for each in plan.folders}
        wanted = [*names.values(), *templates, *templates.values()]
        known = find_strings([each for each in files if each.suffix == ".blend"], wanted)
        named = {each for path, name in names.items() if name in known for each in files_at(Path(path))}
        hidden = {each for each in named if is_hidden(each, file.parent)}
        more = named.difference(hidden, files)
        if not more:
            break
        files += sorted(more)
    if strange := [each for each in plan.folders if known.isdisjoint((each, templates[each])) and each != "//"]:
        raise CommandError(f"another device says that the scene writes to {strange[0]}, which the scene does not name")
    if hidden and not ignore_missing:
        raise hidden_files_error(file, sorted(map(str, hidden)))
    if plan.missing and not ignore_missing:
        raise CommandError(
            f"{file.name} uses files that are missing: {', '.join(plan.missing[:SHOWN_MAX])}",
            "to render without them: --ignore-missing",
        )
    if plan.film:
        checked = executor.submit("Render.CheckFilm", stored.scene, scene, request.settings.percent, stored.files)
        _refuse_film(checked.result())
    stored = _bake(executor, stored, plan.unbaked, scene)

    def ready(by_frame: bool) -> StoredScene:
        return split_caches(stored, blobs, plan.reads if by_frame else [])

    versions = versions_for(version_for_opening(stored.scene.path), plan.needs, devices)
    return FoundScene(plan, versions, devices, digest_of(files, colours), cache(ready), files)


def _devices(executor: Executor, condition: str) -> dict[str, Mapping[str, object]]:
    """The capabilities of the devices that may render, by name."""
    peer = None if executor.here else first_peer()
    if peer is None:
        return {"this device": (blender_capabilities() or {}) | {"mine": True}}
    required, devices = parse_requirement(condition), devices_of(peer.peers())
    # If none matches, the job reports what each one lacks.
    return {name: found for name, found in devices.items() if required.met_by(found)} or devices


def join_requirements(*conditions: str) -> str:
    """A requirement for all of those that are not empty."""
    given = list(filter(None, conditions))
    return given[0] if len(given) == 1 else " and ".join(f"({condition})" for condition in given)


def devices_of(members: Sequence[PeerView]) -> dict[str, Mapping[str, object]]:
    """The live members, as `FoundScene.devices`. A device that rests still works for its own jobs."""
    peers = [each for each in members if each.state == "alive"]
    return {
        peer.name: peer.capabilities | {"mine": peer.own or peer.me, _RESTING: "" if peer.me else peer.resting}
        for peer in peers
    }


def result_of(future: Any) -> Any:
    """The result of a call. Raises CommandError."""
    try:
        return future.result()
    except (TaskError, StreamEndedError) as reason:
        raise CommandError(first_line(reason), code=ExitCode.FAILED) from None


def first_line(reason: Exception | str) -> str:
    """The first line of an error, without the exception name."""
    return re.sub(r"^\w+Error: ", "", str(reason).partition("\n")[0])
