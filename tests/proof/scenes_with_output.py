"""Scenes that want their frames in a special way, one for each. Runs inside Blender."""

from tests.proof.parts import COLOURS, built_with, compositor, plane, strips_of


def ball(bpy):
    """A ball with shades, which moves."""
    bpy.ops.mesh.primitive_uv_sphere_add(segments=8, ring_count=6, radius=0.6)
    made = bpy.context.object
    for frame, x in ((1, -0.5), (5, 0.5)):
        made.location.x = x
        made.keyframe_insert("location", frame=frame)
    return made


def picture_format(bpy, kind, **settings):
    ball(bpy)
    image = bpy.context.scene.render.image_settings
    if hasattr(image, "media_type"):
        image.media_type = "MULTI_LAYER_IMAGE" if "MULTI" in kind else "IMAGE"
    image.file_format = kind
    for name, value in settings.items():
        setattr(image, name, value)


def jpeg(bpy, home):
    picture_format(bpy, "JPEG", quality=60)


def webp(bpy, home):
    picture_format(bpy, "WEBP", quality=60)


def tiff_of_16_bits(bpy, home):
    picture_format(bpy, "TIFF", color_depth="16")


def exr(bpy, home):
    picture_format(bpy, "OPEN_EXR", color_depth="32")


def exr_with_layers(bpy, home):
    picture_format(bpy, "OPEN_EXR_MULTILAYER", color_depth="32")
    layer = bpy.context.view_layer
    layer.use_pass_normal = layer.use_pass_z = layer.use_pass_object_index = True
    bpy.context.scene.view_layers.new("second").use_pass_mist = True


def alpha_of_16_bits(bpy, home):
    bpy.context.scene.render.film_transparent = True
    picture_format(bpy, "PNG", color_mode="RGBA", color_depth="16")


def names_without_extension(bpy, home):
    ball(bpy)
    render = bpy.context.scene.render
    render.filepath, render.use_file_extension = "//a b/c.d_####_x", False


def every_second_frame(bpy, home):
    ball(bpy)
    bpy.context.scene.frame_end, bpy.context.scene.frame_step = 4, 2


def region_cut_out(bpy, home):
    ball(bpy)
    render = bpy.context.scene.render
    render.use_border = render.use_crop_to_border = True
    render.border_min_x, render.border_max_x, render.border_min_y, render.border_max_y = 0.25, 1.0, 0.0, 0.5


def region_left_in(bpy, home):
    region_cut_out(bpy, home)
    bpy.context.scene.render.use_crop_to_border = False


def size_in_percent(bpy, home):
    ball(bpy)
    render = bpy.context.scene.render
    render.resolution_percentage, render.pixel_aspect_x = 50, 2.0


def cameras_on_markers(bpy, home):
    ball(bpy)
    scene = bpy.context.scene
    other = bpy.data.objects.new("other", scene.camera.data.copy())
    other.data.ortho_scale, other.location.z = 1.0, 5.0
    scene.collection.objects.link(other)
    scene.timeline_markers.new("one", frame=1).camera = scene.camera
    scene.timeline_markers.new("two", frame=2).camera = other
    scene.camera = None


def stereo(bpy, home):
    ball(bpy)
    scene = bpy.context.scene
    scene.camera.data.type, scene.render.use_multiview = "PERSP", True
    scene.render.image_settings.views_format = "INDIVIDUAL"


def stereo_side_by_side(bpy, home):
    stereo(bpy, home)
    settings = bpy.context.scene.render.image_settings
    settings.views_format, settings.stereo_3d_format.display_mode = "STEREO_3D", "SIDEBYSIDE"


def colour_management(bpy, home):
    ball(bpy)
    view = bpy.context.scene.view_settings
    view.view_transform, view.look, view.exposure, view.gamma = "Filmic", "High Contrast", 1.0, 1.2
    view.use_curve_mapping = True
    view.curve_mapping.curves[0].points.new(0.4, 0.7)
    view.curve_mapping.update()


def motion_blur(bpy, home):
    ball(bpy)
    bpy.context.scene.render.use_motion_blur, bpy.context.scene.render.motion_blur_shutter = True, 2.0


def noise_threshold_and_seed(bpy, home):
    ball(bpy)
    cycles = bpy.context.scene.cycles
    cycles.use_adaptive_sampling, cycles.adaptive_threshold, cycles.samples = True, 0.1, 40
    cycles.use_animated_seed = True


def denoised(bpy, home):
    ball(bpy)
    if not built_with("openimagedenoise"):
        return "denoiser"
    bpy.context.scene.cycles.use_denoising = True
    return ""


def workbench(bpy, home):
    ball(bpy)
    bpy.context.scene.render.engine = "BLENDER_WORKBENCH"


def freestyle(bpy, home):
    ball(bpy)
    bpy.context.scene.render.use_freestyle = True
    for lines in bpy.context.view_layer.freestyle_settings.linesets:
        lines.linestyle = bpy.data.linestyles.new("lines")


def two_layers_composited(bpy, home):
    """Two view layers and a pass, mixed; a File Output node writes one of them."""
    scene = bpy.context.scene
    ball(bpy)
    scene.view_layers[0].use_pass_normal = True
    scene.view_layers.new("second")
    hidden = bpy.data.collections.new("hidden")
    scene.collection.children.link(hidden)
    tree, end = compositor(bpy)
    first, second = (tree.nodes.new("CompositorNodeRLayers") for _ in range(2))
    second.layer = "second"
    output, invert = tree.nodes.new("CompositorNodeOutputFile"), tree.nodes.new("CompositorNodeInvert")
    if hasattr(output, "file_output_items"):
        output.directory, output.file_name = "//passes/", "p_"
        output.file_output_items.new("RGBA", "raw")
        output.format.media_type = "IMAGE"
    else:
        output.base_path = "//passes/"
        output.file_slots[0].path = "sub/raw"
    output.format.file_format = "PNG"
    tree.links.new(second.outputs["Image"], invert.inputs["Color"])
    tree.links.new(invert.outputs[0], end.inputs[0])
    tree.links.new(first.outputs["Normal"], output.inputs[0])


def edit_with_a_scene(bpy, home):
    """The sequencer shows another scene below a colour."""
    ball(bpy)
    scene = bpy.context.scene
    cut = bpy.data.scenes.new("cut")
    cut.render.resolution_x = cut.render.resolution_y = 24
    cut.render.filepath, cut.frame_end = "//out/", 2
    bpy.context.window.scene = cut
    strips_of(bpy).new_scene("shot", scene, channel=1, frame_start=1)
    length = {"length": 10} if bpy.app.version >= (5, 0) else {"frame_end": 10}
    colour = strips_of(bpy).new_effect("red", "COLOR", channel=2, frame_start=2, **length)
    colour.color, colour.blend_type, colour.blend_alpha = (0.8, 0.1, 0.1), "ALPHA_OVER", 0.5


def scene_behind(bpy, home):
    """Another scene as the background."""
    ball(bpy)
    scene = bpy.context.scene
    back = bpy.data.scenes.new("back")
    bpy.context.window.scene = back
    _, light = plane(bpy, size=1.5, z=-1.0)
    light.inputs[0].default_value = (*COLOURS[2], 1)
    bpy.context.window.scene = scene
    scene.background_set = back


def burnt_in_facts(bpy, home):
    ball(bpy)
    render = bpy.context.scene.render
    render.resolution_x = render.resolution_y = 96
    render.use_stamp = True
    for name in dir(render):
        if name.startswith("use_stamp_"):
            setattr(render, name, name in ("use_stamp_frame", "use_stamp_scene", "use_stamp_filename"))


def film(bpy, home):
    ball(bpy)
    render = bpy.context.scene.render
    if hasattr(render.image_settings, "media_type"):
        render.image_settings.media_type = "VIDEO"
    render.image_settings.file_format, render.ffmpeg.format, render.ffmpeg.codec = "FFMPEG", "MKV", "FFV1"


def path_with_names(bpy, home):
    """Since 4.5 a path may name facts of the scene."""
    ball(bpy)
    bpy.context.scene.render.filepath = "//out/{blend_name}_{resolution_x}/shot_####"
