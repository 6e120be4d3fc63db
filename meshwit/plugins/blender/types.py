"""The script types of Blender rendering, under WitEngine's names.

`RenderSceneRef` is a blob with a `.blend` file. A `RenderTask` is a frame of it, or one tile of a grid over the frame;
the peer that opens the file finds the size in pixels. A `RenderResult` knows the place of its pixels.
"""

from pathlib import Path
from typing import Annotated, Any

import msgspec

from meshwit.blob import Blob as BlobHandle
from meshwit.plugins.annotations import Blob, Bool, Double, Int, Script, String
from meshwit.plugins.image.types import Image
from meshwit.plugins.structs import StructType
from meshwit.plugins.variables.simple import BlobType

BLEND_MEDIA_TYPE = "application/x-blender"
SCENE_MEDIA_TYPE = "application/x-blender+zip"
"""This is the media type of a `scene_archive`, which Blender itself cannot open."""
ARCHIVE_MAGIC = b"PK\x03\x04"
_MAGIC = (b"BLENDER", b"\x28\xb5\x2f\xfd", b"\x1f\x8b", ARCHIVE_MAGIC)
"""First bytes of a plain, a Zstandard and (until 2.93) a gzip compressed `.blend`, and of a `scene_archive`."""

FORMATS = ("PNG", "JPEG")
ENGINES = ("Cycles", "Eevee", "Workbench")
BLEND_MODES = ("CenterPriorityCrop", "AlphaBlend")

RenderSceneRef = Annotated[Any, Script("RenderSceneRef")]


def check_blend(blob: BlobHandle) -> BlobHandle:
    """The blob as a scene, if it begins like a `.blend` file. Raises ValueError."""
    is_archive = check_blend_file(blob.path, blob.label)
    return blob.retyped(SCENE_MEDIA_TYPE if is_archive else BLEND_MEDIA_TYPE)


def check_blend_file(file: Path, name: str) -> bool:
    """Raise ValueError unless the file starts like a `.blend` file; `name` is for messages. Return True for a scene
    archive."""
    with file.open("rb") as content:
        head = content.read(7)
    if not head.startswith(_MAGIC):
        raise ValueError(f"{name} is not a .blend file: it begins with {head!r}")
    return head.startswith(ARCHIVE_MAGIC)


class RenderSceneRefType(BlobType):
    """A `.blend` file. Blobs of unknown type are accepted if they begin like one."""

    name = "RenderSceneRef"
    media_prefix = BLEND_MEDIA_TYPE
    natural_media_type = BLEND_MEDIA_TYPE
    widens_to = frozenset({"Blob"})
    literal_forms = "a .blend file's path on the command line"

    def coerce(self, value: object) -> object:
        """The value as a scene. Raises ValueError."""
        if isinstance(value, BlobHandle) and value.media_type == BlobType.natural_media_type:
            return check_blend(value)
        return super().coerce(value)


class RenderOptionsValue(msgspec.Struct, frozen=True):
    """Settings for rendering frames.

    Attributes:
        format: of the images, one of `FORMATS`.
        engine: one of `ENGINES`, for `Render.Frame`.
        samples: light paths per pixel; 0 for the setting of the file.
        resolution_x: width of the frame, pixels; 0 for the setting of the file, or to keep the proportions.
        resolution_y: height, likewise.
        denoise: denoise whole frames, also where the file does not say so.
    """

    format: String = "PNG"
    engine: String = "Cycles"
    samples: Int = 0
    resolution_x: Int = 0
    resolution_y: Int = 0
    denoise: Bool = False


RenderOptions = Annotated[RenderOptionsValue, Script("RenderOptions")]


class TileOptionsValue(msgspec.Struct, frozen=True):
    """Settings for joining tiles, without effect here: tiles are exact parts of the frame.

    Attributes:
        overlap_px: accepted for WitEngine's scripts.
        blend_mode: likewise, one of `BLEND_MODES`.
    """

    overlap_px: Int = 0
    blend_mode: String = "CenterPriorityCrop"


TileOptions = Annotated[TileOptionsValue, Script("TileOptions")]


class VideoOptionsValue(msgspec.Struct, frozen=True):
    """Settings for a video: frames per second, and x264's constant rate factor, 0 (best) to 51 (smallest)."""

    frame_rate: Double = 24.0
    constant_rate_factor: Int = 23


VideoOptions = Annotated[VideoOptionsValue, Script("VideoOptions")]


class RenderTaskValue(msgspec.Struct, frozen=True):
    """A frame of a scene, or the tile in column `tile_x` and row `tile_y` of a grid over it, from the upper left."""

    scene: Blob
    frame: Int
    task_index: Int = 0
    options: RenderOptions = RenderOptionsValue()
    tile_x: Int = 0
    tile_y: Int = 0
    tiles_x: Int = 1
    tiles_y: Int = 1


RenderTask = Annotated[RenderTaskValue, Script("RenderTask")]
RenderTaskCollection = Annotated[list[RenderTaskValue], Script("RenderTaskCollection")]


class RenderResultValue(msgspec.Struct, frozen=True):
    """A rendered frame, or a tile with its upper left corner at (x, y) of a frame of `width` by `height` pixels.

    `blender` is the version that rendered it; empty if that is unknown.
    """

    index: Int
    frame: Int
    image: Image
    x: Int
    y: Int
    width: Int
    height: Int
    options: RenderOptions = RenderOptionsValue()
    blender: String = ""


RenderResult = Annotated[RenderResultValue, Script("RenderResult")]
RenderResultCollection = Annotated[list[RenderResultValue], Script("RenderResultCollection")]


class RenderSceneInfoValue(msgspec.Struct, frozen=True):
    """The settings of a `.blend` file."""

    frame_start: Int
    frame_end: Int
    frame_step: Int
    width: Int
    height: Int
    fps: Double
    engine: String
    samples: Int


class RenderOutputValue(msgspec.Struct, frozen=True):
    """Where and how a scene writes its frames.

    Attributes:
        path: `//render/shot_####`; `//` is the folder of the scene.
        format: Blender's name: PNG, OPEN_EXR, FFMPEG.
        overwrite: false if frames that are there stay.
    """

    path: String
    format: String
    overwrite: Bool = True


RenderOutput = Annotated[RenderOutputValue, Script("RenderOutput")]

RenderSceneInfo = Annotated[RenderSceneInfoValue, Script("RenderSceneInfo")]

TYPES = (
    RenderSceneRefType(),
    StructType("RenderOptions", RenderOptionsValue),
    StructType("TileOptions", TileOptionsValue),
    StructType("VideoOptions", VideoOptionsValue),
    StructType("RenderTask", RenderTaskValue, "a result of Render.Split"),
    StructType("RenderResult", RenderResultValue, "a result of Render.Frame"),
    StructType("RenderOutput", RenderOutputValue, "a result of Render.Output"),
    StructType("RenderSceneInfo", RenderSceneInfoValue, "a result of Render.SceneInfo"),
)
