"""Scenes with simulations, which no device can begin in the middle. Runs inside Blender."""

from tests.proof.parts import plane
from tests.proof.scenes_with_files import smoke

FRAMES = 8


def falling(bpy):
    """Frames that depend on those before, seen from the side."""
    scene = bpy.context.scene
    scene.camera.rotation_euler.x, scene.camera.location = 1.2, (0, -5, 1.9)
    scene.frame_end = FRAMES
    bpy.ops.object.light_add(type="SUN", rotation=(0.8, 0.3, 0))


def cloth(bpy, home):
    falling(bpy)
    bpy.ops.mesh.primitive_grid_add(x_subdivisions=4, y_subdivisions=4, size=1.0, rotation=(1.5, 0, 0))
    bpy.context.object.modifiers.new("cloth", "CLOTH").point_cache.frame_end = FRAMES


def soft_body(bpy, home):
    falling(bpy)
    bpy.ops.mesh.primitive_grid_add(x_subdivisions=4, y_subdivisions=4, size=1.0, rotation=(1.5, 0, 0))
    soft = bpy.context.object.modifiers.new("soft", "SOFT_BODY")
    soft.point_cache.frame_end, soft.settings.use_goal = FRAMES, False


def rigid_bodies(bpy, home):
    falling(bpy)
    bpy.ops.rigidbody.world_add()
    bpy.context.scene.rigidbody_world.point_cache.frame_end = FRAMES
    bpy.ops.mesh.primitive_cube_add(size=0.5, rotation=(0.3, 0.2, 0), location=(0, 0, 0.6))
    bpy.ops.rigidbody.object_add(type="ACTIVE")


def emitted(bpy):
    """Small balls that a plane emits."""
    bpy.ops.mesh.primitive_uv_sphere_add(segments=4, ring_count=3, radius=0.1, location=(9, 0, 0))
    drop = bpy.context.object
    plane(bpy, z=-1.0)
    bpy.ops.object.particle_system_add()
    system = bpy.context.object.particle_systems[0]
    system.settings.count, system.settings.frame_start, system.settings.frame_end = 30, 1, FRAMES
    system.settings.render_type, system.settings.instance_object = "OBJECT", drop
    system.settings.particle_size, system.settings.normal_factor = 1.0, 2.0
    system.point_cache.frame_end, system.point_cache.frame_step = FRAMES, 1
    return system


def particles(bpy, home):
    falling(bpy)
    emitted(bpy)


def particles_on_disk(bpy, home):
    """Baked by the artist, in files beside the scene. They are so large that devices get them by the frame."""
    falling(bpy)
    system = emitted(bpy)
    system.settings.count, system.settings.frame_end = 30_000, 2
    bake_on_disk(bpy, home, system)


def blurred_particles_on_disk(bpy, home):
    """Their cache has every third frame, and motion blur looks at those beside each."""
    falling(bpy)
    system = emitted(bpy)
    system.point_cache.frame_step = 3
    render = bpy.context.scene.render
    render.use_motion_blur, render.motion_blur_shutter = True, 0.5
    bake_on_disk(bpy, home, system)


def bake_on_disk(bpy, home, system):
    bpy.ops.wm.save_as_mainfile(filepath=home + "/shot.blend")
    system.point_cache.use_disk_cache = True
    bpy.ops.ptcache.bake_all(bake=True)


def hair(bpy, home):
    falling(bpy)
    plane(bpy)
    bpy.ops.object.particle_system_add()
    system = bpy.context.object.particle_systems[0]
    system.settings.type, system.settings.count, system.settings.hair_length = "HAIR", 20, 0.8
    system.use_hair_dynamics = True
    system.settings.root_radius, system.settings.radius_scale = 5.0, 0.05
    system.point_cache.frame_end = FRAMES


def dynamic_paint(bpy, home):
    """A ball that leaves a trail of waves on a plane."""
    falling(bpy)
    bpy.ops.mesh.primitive_grid_add(x_subdivisions=12, y_subdivisions=12, size=2.0)
    canvas = bpy.context.object.modifiers.new("paint", "DYNAMIC_PAINT")
    bpy.ops.dpaint.type_toggle(type="CANVAS")
    surface = canvas.canvas_settings.canvas_surfaces[0]
    surface.surface_type, surface.frame_end, surface.point_cache.frame_end = "DISPLACE", FRAMES, FRAMES
    bpy.ops.mesh.primitive_uv_sphere_add(segments=8, ring_count=6, radius=0.4)
    brush = bpy.context.object
    brush.modifiers.new("paint", "DYNAMIC_PAINT").ui_type = "BRUSH"
    bpy.ops.dpaint.type_toggle(type="BRUSH")
    for frame, x in ((1, -0.8), (FRAMES, 1.0)):
        brush.location.x = x
        brush.keyframe_insert("location", frame=frame)
    brush.hide_render = True


def geometry_nodes(bpy, home):
    """A plane that drifts."""
    if bpy.app.version < (4, 2):
        return "zones that can be baked"
    falling(bpy)
    tree = bpy.data.node_groups.new("drift", "GeometryNodeTree")
    for way in ("INPUT", "OUTPUT"):
        tree.interface.new_socket("Geometry", in_out=way, socket_type="NodeSocketGeometry")
    kinds = ("NodeGroupInput", "GeometryNodeSimulationInput", "GeometryNodeTransform", "GeometryNodeSimulationOutput")
    start, begin, move, end = (tree.nodes.new(kind) for kind in kinds)
    begin.pair_with_output(end)
    move.inputs["Translation"].default_value = (0, 0.05, 0)
    tree.links.new(start.outputs[0], begin.inputs["Geometry"])
    tree.links.new(begin.outputs["Geometry"], move.inputs[0])
    tree.links.new(move.outputs[0], end.inputs["Geometry"])
    tree.links.new(end.outputs["Geometry"], tree.nodes.new("NodeGroupOutput").inputs[0])
    plane(bpy)
    bpy.context.object.modifiers.new("drift", "NODES").node_group = tree
    return ""


def smoke_not_baked(bpy, home):
    return "" if smoke(bpy, home, "cache", is_baked=False) else "fluids"
