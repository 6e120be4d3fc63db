# SPDX-License-Identifier: GPL-3.0-or-later
"""Add-on for Blender 3.4 and newer that renders the open scene on the user's devices in the background.

It runs `meshwit render` and reads its output. The command keeps running after Blender closes.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
from typing import Any

import bpy
import bpy.utils.previews

bl_info = {
    "name": "meshwit",
    "description": "Renders on all of your devices",
    "author": "The meshwit authors",
    "version": (1, 0, 0),
    "blender": (3, 4, 0),
    "location": "Render > Render on My Devices",
    "category": "Render",
}
LOOK_EVERY_S = 1.0


class Running:
    """The running render command and its output.

    Attributes:
        frames: finished files.
        message: the latest one that it has printed.
        devices: the devices it reports as rendering.
    """

    def __init__(self) -> None:
        self.process: subprocess.Popen[bytes] | None = None
        self.frames: list[str] = []
        self.message = self.devices = ""
        self._log = ""

    def start(self, scene: str, again: bool) -> None:
        """Render a scene of the open file as it stands. Raises OSError and RuntimeError."""
        blend = bpy.data.filepath
        command = [
            *_host_prefix(),
            *_command(),
            "render",
            blend,
            "--scene",
            scene,
            *(["--again", "all"] if again else []),
        ]
        if not bpy.app.autoexec_fail:  # the artist trusts the file, or it has no Python code
            command.append("--trust")
        if bpy.data.is_dirty:
            folder, name = os.path.split(blend)
            copy = os.path.join(folder, f"meshwit-{os.getpid()}-{name}")
            bpy.ops.wm.save_as_mainfile(filepath=copy, copy=True)
            command += ["--unsaved", copy]  # which removes it
        handle, self._log = tempfile.mkstemp(prefix="meshwit-render-", suffix=".log")
        with os.fdopen(handle, "wb") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, start_new_session=True
            )
        self.frames, self.message = [], "starting"

    def look(self) -> bool:
        """Read the command's new output; False once it has exited."""
        if self.process is None:
            return False
        ended = self.process.poll() is not None
        with open(self._log, encoding="utf-8", errors="replace") as log:
            lines = [line.strip() for line in log if line.strip()]
        self.frames = [line for line in lines if os.path.isabs(line)]
        messages = [line for line in lines if not os.path.isabs(line)]
        self.devices = next((line for line in messages if line.startswith("rendering on")), "")
        self.message = next(
            (line for line in messages if line.startswith("error")), messages[-1] if messages else self.message
        )
        if ended:
            self.process = None
            os.unlink(self._log)
        return not ended

    def cancel(self) -> None:
        """End the command; finished frames stay."""
        if self.process is not None:
            self.process.send_signal(signal.SIGTERM if sys.platform == "win32" else signal.SIGINT)


RUNNING = Running()
_previews: Any = None


class RENDER_OT_meshwit(bpy.types.Operator):  # type: ignore[misc] # noqa: N801 - Blender's rule
    """Render all frames of the scene on your devices while you keep working."""

    bl_idname = "render.meshwit"
    bl_label = "Render on My Devices"
    again: bpy.props.BoolProperty(name="Again", description="Also frames that already exist")  # type: ignore[valid-type]

    @classmethod
    def poll(cls, _context: Any) -> bool:
        return RUNNING.process is None

    def execute(self, context: Any) -> set[str]:
        if not bpy.data.filepath:
            self.report({"ERROR"}, "Save the file first: frames go to its output path")
            return {"CANCELLED"}
        try:
            RUNNING.start(context.scene.name, self.again)
        except (OSError, RuntimeError) as reason:
            self.report({"ERROR"}, f"meshwit failed to start: {reason}")
            return {"CANCELLED"}
        bpy.app.timers.register(_poll, first_interval=LOOK_EVERY_S, persistent=True)
        return {"FINISHED"}


class RENDER_OT_meshwit_cancel(bpy.types.Operator):  # type: ignore[misc] # noqa: N801
    """Stop rendering on your devices. Finished frames are kept."""

    bl_idname = "render.meshwit_cancel"
    bl_label = "Cancel"

    def execute(self, _context: Any) -> set[str]:
        RUNNING.cancel()
        return {"FINISHED"}


class RENDER_PT_meshwit(bpy.types.Panel):  # type: ignore[misc] # noqa: N801
    """The panel in the output properties."""

    bl_label = "My Devices"
    bl_space_type = "PROPERTIES"
    bl_region_type = "WINDOW"
    bl_context = "output"

    def draw(self, _context: Any) -> None:
        layout = self.layout
        if RUNNING.process is None:
            layout.operator("render.meshwit", icon="RENDER_ANIMATION").again = False
            layout.operator("render.meshwit", text="Render All Again").again = True
        else:
            layout.operator("render.meshwit_cancel", icon="CANCEL")
        for text in filter(None, (RUNNING.devices, RUNNING.message)):
            layout.label(text=text)
        if RUNNING.frames:
            latest = RUNNING.frames[-1]
            layout.template_icon(icon_value=_frame_icon(latest), scale=10)
            layout.label(text=os.path.basename(latest))
            layout.operator("wm.path_open", text="Open the Folder").filepath = os.path.dirname(latest)


def _command() -> list[str]:
    """The local meshwit command, which meshwit recorded next to this file."""
    try:
        with open(os.path.join(os.path.dirname(__file__), "command.json"), encoding="utf-8") as file:
            return list(json.load(file))
    except OSError:
        return ["meshwit"]


def _host_prefix() -> list[str]:
    """The prefix that runs a command outside of Flatpak's sandbox. Raises RuntimeError if that is not permitted."""
    application = os.environ.get("FLATPAK_ID")
    if not application:
        return []
    prefix = ["flatpak-spawn", "--host"]
    if subprocess.run([*prefix, "true"], stdin=subprocess.DEVNULL, capture_output=True).returncode:
        raise RuntimeError(
            "this Flatpak may not start programs outside of its sandbox. To allow that, run `flatpak override --user "
            f"--talk-name=org.freedesktop.Flatpak {application}` and restart Blender"
        )
    return prefix


def _frame_icon(path: str) -> int:
    """The icon of a finished frame."""
    if path not in _previews:
        _previews.load(path, path, "IMAGE")
    return int(_previews[path].icon_id)


def _poll() -> float | None:
    goes_on = RUNNING.look()
    for window in bpy.context.window_manager.windows:
        for area in window.screen.areas:
            if area.type == "PROPERTIES":
                area.tag_redraw()
    return LOOK_EVERY_S if goes_on else None


def _draw_menu(menu: Any, _context: Any) -> None:
    menu.layout.separator()
    menu.layout.operator("render.meshwit", icon="RENDER_ANIMATION")


CLASSES = (RENDER_OT_meshwit, RENDER_OT_meshwit_cancel, RENDER_PT_meshwit)


def register() -> None:
    """Called by Blender when the add-on is enabled."""
    global _previews
    _previews = bpy.utils.previews.new()
    for cls in CLASSES:
        bpy.utils.register_class(cls)
    bpy.types.TOPBAR_MT_render.append(_draw_menu)


def unregister() -> None:
    """Called by Blender when the add-on is disabled. Running renders continue."""
    bpy.types.TOPBAR_MT_render.remove(_draw_menu)
    for cls in reversed(CLASSES):
        bpy.utils.unregister_class(cls)
    bpy.utils.previews.remove(_previews)
