"""Parts of the scenes of the proof. Runs inside Blender."""

import contextlib
import importlib
import os

COLOURS = ((1, 0, 0), (0, 1, 0), (0, 0, 1), (1, 1, 0))


def base(bpy):
    """A camera that looks down on a lit plane, two frames, small."""
    bpy.ops.wm.read_factory_settings(use_empty=True)
    scene = bpy.context.scene
    scene.frame_start, scene.frame_end = 1, 2
    render, cycles = scene.render, scene.cycles
    render.engine, render.filepath = "CYCLES", "//out/shot_###"
    render.resolution_x = render.resolution_y = 24
    cycles.samples, cycles.use_denoising = 2, False
    camera = bpy.data.objects.new("camera", bpy.data.cameras.new("camera"))
    camera.data.type, camera.data.ortho_scale, camera.location.z = "ORTHO", 2.2, 5.0
    scene.collection.objects.link(camera)
    scene.camera = camera
    scene.world = bpy.data.worlds.new("world")
    scene.world.use_nodes = True
    scene.world.node_tree.nodes["Background"].inputs[0].default_value = (0.2, 0.3, 0.4, 1)


def picture(bpy, path, *colours):
    """Write a PNG with a row of colours, by default two."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    colours = colours or COLOURS[:2]
    image = bpy.data.images.new("made", len(colours), 1)
    image.pixels = [float(value) for colour in colours for value in (*colour, 1)]
    image.filepath_raw, image.file_format = path, "PNG"
    image.save()
    bpy.data.images.remove(image)
    return path


def plane(bpy, size=1.0, x=0.0, z=0.0):
    """A plane with a new material, whose tree it returns with the node that lights it."""
    bpy.ops.mesh.primitive_plane_add(size=size, location=(x, 0, z))
    material = bpy.data.materials.new("lit")
    material.use_nodes = True
    nodes = material.node_tree.nodes
    nodes.clear()
    light, out = nodes.new("ShaderNodeEmission"), nodes.new("ShaderNodeOutputMaterial")
    material.node_tree.links.new(light.outputs[0], out.inputs[0])
    bpy.context.object.data.materials.append(material)
    return material.node_tree, light


def textured(bpy, path, **place):
    """A plane with a texture, which it returns."""
    tree, light = plane(bpy, **place)
    texture = tree.nodes.new("ShaderNodeTexImage")
    texture.image = bpy.data.images.load(path, check_existing=False)
    tree.links.new(texture.outputs[0], light.inputs[0])
    return texture


def strips_of(bpy):
    """The strips of the scene's sequencer."""
    editor = bpy.context.scene.sequence_editor_create()
    return editor.strips if hasattr(editor, "strips") else editor.sequences


def film_of(bpy, path, frames=4):
    """Write a short film of two colours."""
    scene = bpy.data.scenes.new("film")
    render = scene.render
    render.resolution_x = render.resolution_y = 32
    if hasattr(render.image_settings, "media_type"):
        render.image_settings.media_type = "VIDEO"
    render.image_settings.file_format, render.ffmpeg.format, render.ffmpeg.codec = "FFMPEG", "MKV", "FFV1"
    render.filepath, render.use_file_extension = path, False
    scene.frame_start, scene.frame_end = 1, frames
    editor = scene.sequence_editor_create()
    strips = editor.strips if hasattr(editor, "strips") else editor.sequences
    for start, colour in ((1, (1, 0, 0)), (3, (0, 0, 1))):
        length = {"length": 2} if bpy.app.version >= (5, 0) else {"frame_end": start + 2}
        strips.new_effect("colour", "COLOR", channel=start, frame_start=start, **length).color = colour
    bpy.ops.render.render(animation=True, scene=scene.name)
    bpy.data.scenes.remove(scene)
    return path


def compositor(bpy):
    """The empty tree of the scene's compositor, and the node at its end."""
    scene = bpy.context.scene
    if hasattr(scene, "compositing_node_group"):
        scene.compositing_node_group = tree = bpy.data.node_groups.new("comp", "CompositorNodeTree")
        tree.interface.new_socket("Image", in_out="OUTPUT", socket_type="NodeSocketColor")
        return tree, tree.nodes.new("NodeGroupOutput")
    scene.use_nodes = True
    scene.node_tree.nodes.clear()
    return scene.node_tree, scene.node_tree.nodes.new("CompositorNodeComposite")


def built_with(feature):
    """True if the Cycles of this Blender has a feature: `osl`."""
    return getattr(importlib.import_module("_cycles"), f"with_{feature}", False)


def bake_fluids(bpy):
    """Bake the fluids that are not baked."""
    for owner in bpy.context.scene.objects:
        for fluid in owner.modifiers:
            if (
                fluid.type == "FLUID"
                and fluid.fluid_type == "DOMAIN"
                and not fluid.domain_settings.has_cache_baked_data
            ):
                with contextlib.suppress(SystemError):  # Blender 3.4 asks for a grid that is not there yet
                    bpy.context.view_layer.update()
                with bpy.context.temp_override(object=owner, active_object=owner, selected_objects=[owner]):
                    bpy.ops.fluid.bake_all()
