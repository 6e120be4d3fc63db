"""Makes scenes with the real Blender of this device: functions of tests run inside it.

`MESHWIT_TEST_BLENDER` names another one, as `MESHWIT_BLENDER` does: `bpy` for the package.
"""

import inspect
import os
import textwrap
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any

import av
import pytest

from meshwit.client.render.package_setup import set_up_blender
from meshwit.plugins.blender import installations as blenders
from meshwit.plugins.programs.open_program import OpenProgram

HOST = Path(__file__).with_name("blender_script_host.py")
SIZE = 16


@pytest.fixture(scope="module", autouse=True)
def real_blender() -> Iterator[None]:
    """Let this module's tests use the Blender of this device, which other tests do without."""
    with pytest.MonkeyPatch.context() as patch:
        if chosen := os.environ.get("MESHWIT_TEST_BLENDER"):
            patch.setenv("MESHWIT_BLENDER", chosen)
            set_up_blender()
        else:
            patch.delenv("MESHWIT_BLENDER")
        if not blenders.commands():
            pytest.skip("there is no Blender here")
        yield


def call_in_blender(function: Callable[..., Any] | str, /, **arguments: Any) -> Any:
    """Call a function inside Blender, with `bpy` as its first argument.

    It sees nothing but its arguments, unless it is given as the name of one in a module that works there.
    """
    source = "" if isinstance(function, str) else textwrap.dedent(inspect.getsource(function))
    name = function if isinstance(function, str) else function.__name__
    kind, value = _host(os.environ.get("MESHWIT_BLENDER")).ask([source, name, arguments])
    assert kind == "value", value
    return value


@lru_cache(1)
def _host(_named: str | None) -> OpenProgram:
    found = blenders.installed_blenders()[0]
    return OpenProgram(blenders.host_command(found.command, HOST), found.name)


def changed(blend: Path, target: Path, change: Callable[..., None], **arguments: Any) -> Path:
    """A copy of a scene after `change(bpy, scene, **arguments)`, which is written at the place of the call."""
    target.parent.mkdir(parents=True, exist_ok=True)
    call_in_blender(_open, path=str(blend))
    call_in_blender(change, **arguments)
    call_in_blender(_save, path=str(target))
    return target


def new_scene(blend: Path, change: Callable[..., None] | None = None, **arguments: Any) -> Path:
    """A scene of Cycles that looks down on nothing, of `SIZE` by `SIZE` pixels, after a change."""
    blend.parent.mkdir(parents=True, exist_ok=True)
    call_in_blender(_empty, path=str(blend), size=SIZE)
    if change is not None:
        call_in_blender(change, **arguments)
    call_in_blender(_save, path=str(blend))
    return blend


def _open(bpy, path):
    bpy.ops.wm.open_mainfile(filepath=path, load_ui=False)


def _save(bpy, path):
    bpy.ops.wm.save_as_mainfile(filepath=path, copy=path != bpy.data.filepath)


def _empty(bpy, path, size):
    bpy.ops.wm.read_factory_settings(use_empty=True)
    scene = bpy.context.scene
    scene.render.engine = "CYCLES"
    scene.render.resolution_x = scene.render.resolution_y = size
    scene.cycles.samples, scene.cycles.use_denoising, scene.render.dither_intensity = 1, False, 0.0
    scene.view_settings.view_transform = "Standard"
    camera = bpy.data.objects.new("camera", bpy.data.cameras.new("camera"))
    camera.data.type, camera.data.ortho_scale, camera.location.z = "ORTHO", 2.0, 5.0
    scene.collection.objects.link(camera)
    scene.camera = camera
    bpy.ops.wm.save_as_mainfile(filepath=path)


def add_lit_plane(bpy, image, x=0.0, z=0.0):
    """A plane whose light is the colours of a picture."""
    bpy.ops.mesh.primitive_plane_add(size=2.0, location=(x, 0, z))
    material = bpy.data.materials.new("lit")
    if material.node_tree is None:
        material.use_nodes = True
    tree = material.node_tree
    tree.nodes.clear()
    texture, light, out = (tree.nodes.new(f"ShaderNode{kind}") for kind in ("TexImage", "Emission", "OutputMaterial"))
    texture.image = bpy.data.images.load(image, check_existing=False)
    tree.links.new(texture.outputs[0], light.inputs[0])
    tree.links.new(light.outputs[0], out.inputs[0])
    bpy.context.object.data.materials.append(material)


def as_film(bpy, codec="", container="", **values):
    """Let the scene write a video, with these render settings."""
    render = bpy.context.scene.render
    if hasattr(render.image_settings, "media_type"):
        render.image_settings.media_type = "VIDEO"
    render.image_settings.file_format = "FFMPEG"
    render.ffmpeg.format, render.ffmpeg.codec = container or render.ffmpeg.format, codec or render.ffmpeg.codec
    for name, value in values.items():
        setattr(render, name, value)


def decoded(path: Path) -> tuple[list[bytes], bytes]:
    """The pictures and the sound of a film."""
    with av.open(str(path)) as film:
        pictures = [each.to_ndarray(format="rgb24").tobytes() for each in film.decode(video=0)]
    with av.open(str(path)) as film:
        sound = film.decode(audio=0) if film.streams.audio else []
        return pictures, b"".join(each.to_ndarray().tobytes() for each in sound)
