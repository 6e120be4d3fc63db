"""Chooses whether a device runs a job's tasks in a file view or in a copy of the caller's folder. Core.

A Python call's copy is filled on demand, by `pycall.worker.folder_mirror`. The whole choice has three steps:

1. The caller offers a view to its owner's devices, in `client.file_view_offer`. Other people's devices never get one.
2. `explain_copying` says whether a device can accept. Callers, leaders and workers all use it, and so agree.
3. A task that fails because of its view falls back to a copy. `workspace.commits.rerun_placement` decides that for
   programs, and `peer.worker.file_view_fallback` for Python calls.
"""

from collections.abc import Mapping

from meshwit.workspace.file_view.availability import FILE_VIEW, OBSTACLE


def explain_copying(capabilities: Mapping[str, object], arch: object) -> str:
    """Return why an owner's device uses copies for a Linux caller of this architecture; empty if it uses a view."""
    if capabilities.get("os", "linux") != "linux":
        return "views need Linux"
    if capabilities.get(FILE_VIEW) is not True:
        return str(capabilities.get(OBSTACLE, "it cannot mount a view"))
    return "" if capabilities.get("arch") == arch else f"its processor is {capabilities.get('arch')}"
