"""Changes the metadata of a picture, and none of its pixels."""

from __future__ import annotations

from collections.abc import Callable

from meshwit.blob import Blob
from meshwit.plugins.context import Context
from meshwit.plugins.image import jpeg_segments, losses
from meshwit.plugins.image.coding import MEDIA_TYPES, Picture, load_deep_image, opened_image
from meshwit.plugins.image.deep import DeepImage
from meshwit.plugins.image.metadata import dots_per_inch, lasting_info, orientation_of, with_orientation
from meshwit.plugins.image.profiles import profile_of


def relabelled(context: Context, source: Blob, **changes: Callable[[bytes], bytes]) -> Blob | Picture | DeepImage:
    """The picture with changes of its `exif` and `xmp`. A JPEG stays one. Raises ValueError."""

    def changed(info: dict[str, bytes]) -> dict[str, bytes]:
        made = {name: change(info.get(name, b"")) for name, change in changes.items()}
        return {name: data for name, data in (info | made).items() if data}

    with opened_image(source) as image:
        if image.format in ("JPEG", "MPO"):
            losses.tell_of_fields(image)
            info = changed(lasting_info(image))
            info["exif"] = with_orientation(info.get("exif", b""), orientation_of(image))
            info["icc_profile"] = profile_of(image) or b""
            data = jpeg_segments.with_metadata(source.read(), info, dots_per_inch(info["exif"]))
            return context.blobs.put(data, MEDIA_TYPES["JPEG"])
    pixels = load_deep_image(source)
    pixels.info = changed(pixels.info)  # type: ignore[arg-type]
    return pixels
