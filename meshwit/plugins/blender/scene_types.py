"""Script types for rendering scenes with their own settings."""

from typing import Annotated

import msgspec

from meshwit.plugins.annotations import Blob, Bool, Int, IntCollection, Script, String, StringCollection
from meshwit.plugins.structs import StructType


class SceneSettingsValue(msgspec.Struct, frozen=True):
    """Overrides for a file's settings.

    Attributes:
        scene: its name; empty for the active one.
        camera: its name; empty for the scene's choice.
        percent: percentage of the scene's size.
        samples: Cycles samples; 0 for the scene's setting.
        blender: version to render with, such as `4.2`; empty for the file's version or the next newer one.
        needs: required features; see `ScenePlanValue`.
        scripts: run the scene's Python code; only on the user's own devices.
    """

    scene: String = ""
    camera: String = ""
    percent: Int = 100
    samples: Int = 0
    blender: String = ""
    needs: StringCollection = []
    scripts: Bool = False


class CacheReadValue(msgspec.Struct, frozen=True):
    """The numbered cache files that a frame reads: from its number plus `before` to its number plus `after`.

    Numbers are limited to `first` through `last`. If a number has no file, its neighbours are read.
    """

    before: Int
    after: Int
    first: Int
    last: Int


CacheReadCollection = Annotated[list[CacheReadValue], Script("CacheReadCollection")]


class ScenePlanValue(msgspec.Struct, frozen=True):
    """A scene's render plan.

    Attributes:
        frames: frame numbers; `names` holds their files in the first folder.
        folders: output folders; `//` is the scene's folder.
        overwrite: false if existing frames are kept.
        needs: Blender features used, as in the capability `blender.4.2.denoiser`.
        engine: Blender's name for the engine.
        missing: files that the scene uses but that were not sent.
        film: the file name if the scene writes a video, which `Render.Film` encodes from the frames.
        unbaked: simulations that `Render.Bake` must bake first.
        scripts: the scene's Python code, which runs only if `SceneSettings` allows it.
        uncut: why frames cannot be split; empty if they can. See `Render.ScenePart`.
        reads: the cache files each frame reads; empty if it may read all.
        samples: Cycles samples; 0 for other engines.
    """

    scene: String
    frames: IntCollection
    names: StringCollection
    folders: StringCollection
    overwrite: Bool
    needs: StringCollection
    width: Int
    height: Int
    engine: String
    missing: StringCollection = []
    film: String = ""
    unbaked: StringCollection = []
    scripts: StringCollection = []
    uncut: String = ""
    reads: CacheReadCollection = []
    samples: Int = 0


class SceneFileValue(msgspec.Struct, frozen=True):
    """A file that a scene writes: `name` below `folder`, which may begin with `//` for that of the scene."""

    folder: String
    name: String
    content: Blob


SceneSettings = Annotated[SceneSettingsValue, Script("SceneSettings")]
ScenePlan = Annotated[ScenePlanValue, Script("ScenePlan")]
SceneFileCollection = Annotated[list[SceneFileValue], Script("SceneFileCollection")]
SCENE_TYPES = (
    StructType("SceneSettings", SceneSettingsValue),
    StructType("CacheRead", CacheReadValue, "a member of ScenePlan.Reads"),
    StructType("ScenePlan", ScenePlanValue, "a result of Render.Plan"),
    StructType("SceneFile", SceneFileValue, "a result of Render.SceneFrame"),
)
