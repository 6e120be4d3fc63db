"""What Blender makes of the scenes on the artist's device, and how the files of frames look. Runs inside Blender."""

import importlib
import os
import shutil

from tests.proof.parts import bake_fluids, base


def rendered(bpy, module, name, home, own):
    """Make a scene in a folder, and render it in another one. Returns what this Blender lacks for it, if anything."""
    base(bpy)
    if lacks := getattr(importlib.import_module(module), name)(bpy, home):
        return lacks
    bpy.ops.wm.save_as_mainfile(filepath=os.path.join(home, "shot.blend"))
    kept = own + " scene"
    shutil.copytree(home, kept, symlinks=True)
    bpy.ops.wm.open_mainfile(filepath=os.path.join(home, "shot.blend"), load_ui=False)
    for frame in range(1, bpy.context.scene.frame_end + 1):  # zones of geometry nodes remember what was played
        bpy.context.scene.frame_set(frame)
    if bpy.context.scene.objects:  # else Blender 3.4 crashes
        bpy.ops.ptcache.bake_all(bake=True)
    bake_fluids(bpy)
    bpy.ops.render.render(animation=True)
    os.rename(home, own)
    os.rename(kept, home)
    return ""


def frames(bpy, home):
    """How the files look that were rendered since the scene was saved, by their names."""
    saved = os.path.getmtime(os.path.join(home, "shot.blend"))
    paths = [os.path.join(folder, name) for folder, _, names in os.walk(home) for name in names if name[0] != "."]
    new = [
        path
        for path in paths
        if os.path.getmtime(path) > saved and not path.endswith((".bphys", ".oso", ".uni", ".vdb"))
    ]
    return {os.path.relpath(path, home): look(bpy, path) for path in new}


def look(bpy, path):
    """Size, depth and pixels of a picture; nothing of a film."""
    if path.endswith(".mkv"):
        return None
    image = bpy.data.images.load(path, check_existing=False)
    found = [*image.size, image.channels, image.depth, hash(tuple(image.pixels))]
    if image.type == "MULTILAYER":  # its pixels are in layers: the content, without the facts of its making
        with open(path, "rb") as file:
            content = file.read()
        found = [*image.size, hash(content[-(len(content) // 1000 * 500) :])]
    bpy.data.images.remove(image)
    return found
