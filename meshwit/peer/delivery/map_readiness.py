"""Decides whether a map can end without its submitter, from what it names and what its first calls have used. Core.

A standby runs calls in one of two ways. In a view they see what was sent: the folder, the named files, Python with
its packages, and whatever the first calls used. Otherwise they get the folder by relative paths, and wheels.
"""

import os
from collections.abc import Sequence
from typing import NamedTuple

from meshwit.peer.delivery.readiness import SENDING, Obstacle
from meshwit.peer.delivery.stored_callers import MapFiles
from meshwit.workspace.file_view.call_protocol import CallReport
from meshwit.workspace.path_kinds import is_setting
from meshwit.workspace.paths import display_path


class FirstCalls(NamedTuple):
    """What the first calls on the submitter's device have shown.

    Attributes:
        reports: each lists only files that the map does not name.
        unlisted: those of their files that are not in the manifest.
        private: those of their files that never leave the device.
        is_software_sent: the standbys have all that one of them has used.
        unsent: says which named or used file was too large for that; empty if none was.
    """

    reports: Sequence[CallReport] = ()
    unlisted: frozenset[bytes] = frozenset()
    private: frozenset[bytes] = frozenset()
    is_software_sent: bool = False
    unsent: str = ""


def find_map_obstacle(sent: MapFiles, first: FirstCalls | None, *, has_views: bool) -> Obstacle:
    """Return why the standbys could not finish a map.

    Args:
        first: None if no call will run on the submitter's device for now.
        has_views: the map offers a view, and the standbys can mount one.
    """
    if sent.outside and (first is None or not has_views):
        return Obstacle(f"it names {display_path(sent.outside)}, which is not a relative path in its folder")
    if first is None and sent.omitted:
        return _ask_for_inputs("its calls may read", min(sent.omitted.values()))
    if first is None:
        return Obstacle("no call has run here, so meshwit cannot know whether calls need more than its folder")
    if has_views and first.unsent:
        return Obstacle(first.unsent)
    if not first.reports:
        return Obstacle("no call has ended here yet, so the files that calls use are unknown", is_temporary=True)
    if reason := _find_device_use(first, has_views=has_views):
        return Obstacle(reason)
    if not has_views and (unsent := [path for path in first.unlisted if not is_setting(path)]):
        return _ask_for_inputs("its calls read", min(unsent))
    if (obstacle := _check_later_calls(sent, first)).reason or not has_views or first.is_software_sent:
        return obstacle
    return SENDING


def _find_device_use(first: FirstCalls, *, has_views: bool) -> str:
    if first.private:
        return f"a call reads {display_path(min(first.private))}, which is never sent"
    for report in first.reports:
        if report.uses_service:
            return "a call uses a server on this device"
        if has_views and not report.is_viewed:
            return "its calls must work in the folder itself"
        if report.needs_view and not has_views:
            return f"a call {report.needs_view}, which may not work there without a file view"
        if report.unobserved:
            return f"a call uses {report.unobserved}, and meshwit cannot see whether that needs this device"
    return ""


def _check_later_calls(sent: MapFiles, first: FirstCalls) -> Obstacle:
    """All calls share a file such as a model. If the second one reads other files, later ones will too."""
    doubtful = [
        {path for path in report.read if path in first.unlisted or os.path.splitext(path)[1] in sent.omitted}
        for report in first.reports
    ]
    if len(doubtful) == 1 and (data := [path for path in doubtful[0] if not is_setting(path)]):
        return _ask_for_inputs("later calls may read files like", min(data))._replace(is_temporary=True)
    if varying := set[bytes]().union(*doubtful) - doubtful[0]:
        return _ask_for_inputs("later calls may read files like", min(varying))
    return Obstacle()


def _ask_for_inputs(clause: str, path: bytes) -> Obstacle:
    return Obstacle(f"{clause} {display_path(path)}, and such files are sent only if items or inputs=[...] name them")
