"""Scenes that use other files, one for each kind. Runs inside Blender."""

import array
import os
import shutil
import wave

from tests.proof.parts import (
    COLOURS,
    bake_fluids,
    base,
    built_with,
    compositor,
    film_of,
    picture,
    plane,
    strips_of,
    textured,
)


def texture_beside_the_file(bpy, home):
    textured(bpy, picture(bpy, os.path.join(home, "textures", "wood.png"))).image.filepath = "//textures/wood.png"


def texture_elsewhere(bpy, home):
    textured(bpy, picture(bpy, os.path.join(os.path.dirname(home), "my library", "Süß #1.png")))


def texture_above_the_file(bpy, home):
    picture(bpy, os.path.join(os.path.dirname(home), "shared", "stone.png"))
    textured(bpy, os.path.join(home, "..", "shared", "stone.png")).image.filepath = "//../shared/stone.png"


def texture_as_windows_writes_it(bpy, home):
    picture(bpy, os.path.join(home, "textures", "wood.png"))
    textured(bpy, os.path.join(home, "textures", "wood.png")).image.filepath = "//textures\\wood.png"


def texture_through_a_link(bpy, home):
    real = picture(bpy, os.path.join(os.path.dirname(home), "real", "wood.png"))
    os.symlink(real, os.path.join(home, "wood.png"))
    textured(bpy, os.path.join(home, "wood.png")).image.filepath = "//wood.png"


def packed_texture(bpy, home):
    path = picture(bpy, os.path.join(home, "gone.png"))
    textured(bpy, path).image.pack()
    os.unlink(path)


def tiles_of_a_texture(bpy, home):
    for number, colour in zip((1001, 1002), COLOURS, strict=False):
        picture(bpy, os.path.join(home, f"skin.{number}.png"), colour)
    image = textured(bpy, os.path.join(home, "skin.1001.png"), size=2.0).image
    image.source, image.filepath = "TILED", "//skin.<UDIM>.png"
    if len(image.tiles) < 2:
        image.tiles.new(tile_number=1002)
    for corner in bpy.context.object.data.uv_layers[0].data:
        corner.uv.x *= 2


def texture_sequence(bpy, home):
    for number, colour in enumerate(COLOURS, start=1):
        picture(bpy, os.path.join(home, "run", f"fire_{number:03}.png"), colour)
    texture = textured(bpy, os.path.join(home, "run", "fire_001.png"))
    texture.image.source = "SEQUENCE"
    texture.image_user.frame_duration, texture.image_user.use_auto_refresh = 4, True


def movie_texture(bpy, home):
    texture = textured(bpy, film_of(bpy, os.path.join(home, "fire.mkv")))
    texture.image_user.frame_duration, texture.image_user.use_auto_refresh = 4, True
    texture.image_user.frame_offset = 1


def sky_picture(bpy, home):
    tree = bpy.context.scene.world.node_tree
    sky = tree.nodes.new("ShaderNodeTexEnvironment")
    sky.image = bpy.data.images.load(picture(bpy, os.path.join(home, "sky.png"), *COLOURS))
    tree.links.new(sky.outputs[0], tree.nodes["Background"].inputs[0])
    bpy.context.scene.camera.data.type = "PANO"
    bpy.context.scene.world.cycles.sampling_method = "NONE"


def font(bpy, home):
    folder = os.path.join(bpy.utils.resource_path("SYSTEM") or bpy.utils.resource_path("LOCAL"), "datafiles", "fonts")
    name = next(each for each in sorted(os.listdir(folder)) if "Mono" in each or "CJK" in each)
    shutil.copyfile(os.path.join(folder, name), os.path.join(home, name))
    plane(bpy, z=-1.0)
    text = bpy.data.curves.new("text", "FONT")
    text.body, text.font = "mW", bpy.data.fonts.load(os.path.join(home, name))
    bpy.context.scene.collection.objects.link(bpy.data.objects.new("text", text))


def nested_library(bpy, home):
    """The scene has a collection of a set, which has a prop, which has a texture; each has a folder of its own."""
    root, scene = os.path.dirname(home), bpy.context.scene
    picture(bpy, os.path.join(root, "props", "maps", "wood.png"))
    textured(bpy, os.path.join(root, "props", "maps", "wood.png"))
    prop, props = bpy.context.object, bpy.data.collections.new("prop")
    prop.name = "prop"
    props.objects.link(prop)
    path = os.path.join(root, "props", "prop.blend")
    bpy.data.libraries.write(path, {props}, path_remap="RELATIVE_ALL", fake_user=True)
    base(bpy)
    os.makedirs(os.path.join(root, "sets"))
    inner = link(bpy, path, "prop")
    outer = bpy.data.collections.new("set")
    outer.children.link(inner)
    path = os.path.join(root, "sets", "set.blend")
    bpy.data.libraries.write(path, {outer}, path_remap="RELATIVE_ALL", fake_user=True)
    base(bpy)
    scene = bpy.context.scene
    instance = bpy.data.objects.new("instance", None)
    instance.instance_type, instance.instance_collection = "COLLECTION", link(bpy, path, "set")
    scene.collection.objects.link(instance)


def link(bpy, path, name):
    """The collection of a library."""
    with bpy.data.libraries.load(path, link=True) as (_, here):
        here.collections = [name]
    return here.collections[0]


def smoke(bpy, home, folder, is_baked=True):
    """A small cloud, baked into files of OpenVDB below a folder; returns its domain."""
    if not bpy.app.binary_path:  # the package of 5.0 ends with an error of its fluids
        return None
    bpy.ops.mesh.primitive_cube_add(size=2.0)
    domain = bpy.context.object
    fluid = domain.modifiers.new("fluid", "FLUID")
    fluid.fluid_type = "DOMAIN"
    settings = fluid.domain_settings
    settings.domain_type, settings.resolution_max, settings.use_noise = "GAS", 8, False
    settings.cache_directory, settings.cache_data_format = os.path.join(home, folder), "OPENVDB"
    settings.cache_type, settings.cache_frame_start, settings.cache_frame_end = "ALL", 1, 3
    bpy.ops.mesh.primitive_uv_sphere_add(segments=8, ring_count=6, radius=0.4)
    flow = bpy.context.object.modifiers.new("fluid", "FLUID")
    flow.fluid_type = "FLOW"
    flow.flow_settings.flow_type, flow.flow_settings.flow_behavior = "SMOKE", "INFLOW"
    bpy.context.object.hide_render = True
    bpy.context.view_layer.objects.active = domain
    if is_baked:
        bake_fluids(bpy)
    material = bpy.data.materials.new("smoke")
    material.use_nodes = True
    nodes = material.node_tree.nodes
    nodes.clear()
    volume, out = nodes.new("ShaderNodeVolumePrincipled"), nodes.new("ShaderNodeOutputMaterial")
    volume.inputs["Density"].default_value = 20.0
    material.node_tree.links.new(volume.outputs[0], out.inputs["Volume"])
    domain.data.materials.append(material)
    return domain


def baked_smoke(bpy, home):
    return "" if smoke(bpy, home, "cache_of_smoke") else "fluids"


def volume_sequence(bpy, home):
    domain = smoke(bpy, home, "vdb")
    if domain is None:
        return "fluids"
    material = domain.data.materials[0]
    for scene_object in [each for each in bpy.data.objects if each.type == "MESH"]:
        bpy.data.objects.remove(scene_object)
    volume = bpy.data.volumes.new("cloud")
    names = sorted(each for each in os.listdir(os.path.join(home, "vdb", "data")) if each.endswith(".vdb"))
    volume.filepath = os.path.join(home, "vdb", "data", names[0])
    volume.is_sequence, volume.frame_duration, volume.frame_start = True, 3, 1
    volume.materials.append(material)
    bpy.context.scene.collection.objects.link(bpy.data.objects.new("cloud", volume))
    return ""


def lamp_profile(bpy, home):
    with open(os.path.join(home, "lamp.ies"), "w") as file:
        file.write("IESNA:LM-63-1995\nTILT=NONE\n1 1000 1 3 1 1 2 0 0 0 1 1 1\n0 45 90\n0\n1000 100 0\n")
    plane(bpy, size=2.0)
    bpy.context.object.data.materials.clear()
    lamp = bpy.data.objects.new("lamp", bpy.data.lights.new("lamp", "POINT"))
    lamp.location.z, lamp.data.energy, lamp.data.use_nodes = 0.5, 10, True
    tree = lamp.data.node_tree
    profile = tree.nodes.new("ShaderNodeTexIES")
    profile.mode, profile.filepath = "EXTERNAL", "//lamp.ies"
    tree.links.new(profile.outputs[0], tree.nodes["Emission"].inputs["Strength"])
    bpy.context.scene.collection.objects.link(lamp)


def strip_of_pictures(bpy, home):
    for number, colour in enumerate(COLOURS[:2], start=1):
        picture(bpy, os.path.join(home, "strip", f"part_{number}.png"), colour)
    strip = strips_of(bpy).new_image("parts", os.path.join(home, "strip", "part_1.png"), channel=1, frame_start=1)
    strip.elements.append("part_2.png")


def strip_of_a_film(bpy, home):
    strips_of(bpy).new_movie("cut", film_of(bpy, os.path.join(home, "cut.mkv")), channel=1, frame_start=0)


def compositor_picture(bpy, home):
    """A picture over the frame, by the compositor."""
    tree, end = compositor(bpy)
    picture_node = tree.nodes.new("CompositorNodeImage")
    picture_node.image = bpy.data.images.load(picture(bpy, os.path.join(home, "plate.png"), *COLOURS))
    tree.links.new(picture_node.outputs[0], end.inputs[0])
    layers = tree.nodes.new("CompositorNodeRLayers")
    invert = tree.nodes.new("CompositorNodeInvert")
    tree.links.new(layers.outputs[0], invert.inputs["Color"])


def mesh_cache(bpy, home):
    """A plane that moves as a file of points says (PC2)."""
    plane(bpy)
    with open(os.path.join(home, "move.pc2"), "wb") as file:
        points = [(x + 0.3 * step, y, 0.0) for step in range(3) for x, y in ((-1, -1), (0, -1), (-1, 0), (0, 0))]
        file.write(b"POINTCACHE2\0" + array.array("i", [1, 4]).tobytes() + array.array("f", [0, 1]).tobytes())
        file.write(array.array("i", [3]).tobytes())
        file.write(array.array("f", [value for point in points for value in point]).tobytes())
    modifier = bpy.context.object.modifiers.new("move", "MESH_CACHE")
    modifier.cache_format, modifier.filepath, modifier.frame_start = "PC2", "//move.pc2", 0


def shader_script(bpy, home):
    """A script of OSL beside the file."""
    if not built_with("osl"):
        return "OSL"
    with open(os.path.join(home, "stripes.osl"), "w") as file:
        file.write("shader stripes(output color Colour = 0) { Colour = color(mod(P[0] * 4, 1), 0.5, 0); }\n")
    bpy.context.scene.cycles.shading_system = True
    tree, light = plane(bpy)
    script = tree.nodes.new("ShaderNodeScript")
    script.mode, script.filepath = "EXTERNAL", os.path.join(home, "stripes.osl")
    script.outputs.new("NodeSocketColor", "Colour")
    tree.links.new(script.outputs[0], light.inputs[0])
    return ""


def alembic(bpy, home):
    if not bpy.app.build_options.alembic:
        return "Alembic"
    return exchanged(bpy, os.path.join(home, "move.abc"), bpy.ops.wm.alembic_export, bpy.ops.wm.alembic_import)


def usd(bpy, home):
    if not bpy.app.build_options.usd:
        return "USD"
    return exchanged(bpy, os.path.join(home, "move.usdc"), bpy.ops.wm.usd_export, bpy.ops.wm.usd_import)


def exchanged(bpy, path, export, load):
    """A moving plane by way of another program."""
    bpy.ops.mesh.primitive_grid_add(x_subdivisions=2, y_subdivisions=2, size=1.0)
    wave_of = bpy.context.object.modifiers.new("wave", "WAVE")
    wave_of.height, wave_of.width, wave_of.time_offset = 0.5, 1.0, -10
    options = {"export_animation": True} if "usd" in path else {"start": 1, "end": 2}
    export(filepath=path, **options)
    base(bpy)
    load(filepath=path)
    bpy.context.scene.frame_start, bpy.context.scene.frame_end = 1, 2
    bpy.context.scene.camera = next(each for each in bpy.context.scene.objects if each.type == "CAMERA")
    return ""


def sound(bpy, home):
    """A film with sound."""
    with wave.open(os.path.join(home, "tone.wav"), "wb") as file:
        file.setparams((1, 2, 8000, 0, "NONE", ""))
        file.writeframes(bytes(range(256)) * 40)
    strips_of(bpy).new_sound("tone", os.path.join(home, "tone.wav"), channel=1, frame_start=1)
    plane(bpy)
    render = bpy.context.scene.render
    if hasattr(render.image_settings, "media_type"):
        render.image_settings.media_type = "VIDEO"
    render.image_settings.file_format, render.ffmpeg.format, render.ffmpeg.codec = "FFMPEG", "MKV", "FFV1"
    render.ffmpeg.audio_codec = "PCM"
