"""Change an image's metadata without changing its pixels."""

from collections.abc import Callable
from functools import partial

from meshwit.blob import Blob
from meshwit.plugins.context import Context
from meshwit.plugins.image import loss_warnings
from meshwit.plugins.image.file_formats import MEDIA_TYPES, PillowImage, load_deep_image, open_image
from meshwit.plugins.image.high_bit_depth import DeepImage
from meshwit.plugins.image.metadata import jpeg_segments
from meshwit.plugins.image.metadata.exif import for_same_pixels, preserved_info, with_dpi
from meshwit.plugins.image.metadata.keywords import PANORAMA, with_panorama


def update_metadata(
    context: Context,
    source: Blob,
    dots: float | None = None,
    *,
    is_bare: bool = False,
    **changes: Callable[[bytes], bytes],
) -> Blob | PillowImage | DeepImage:
    """Update an image's DPI, `exif` or `xmp`. A JPEG stays a JPEG. Raises ValueError.

    Args:
        is_bare: fields are removed on purpose, so do not warn about those a JPEG loses.
    """
    if dots is not None:
        changes["exif"] = partial(with_dpi, dots=dots)

    def changed(info: dict[str, bytes]) -> dict[str, bytes]:
        made = {name: change(info.get(name, b"")) for name, change in changes.items()}
        return {name: data for name, data in (info | made).items() if data}

    with open_image(source) as image:
        if image.format in ("JPEG", "MPO"):
            info = changed(preserved_info(image))
            if not is_bare:
                loss_warnings.warn_lost_fields(image, kept=PANORAMA)
                info["xmp"] = with_panorama(info.get("xmp", b""), image)
            info["exif"] = for_same_pixels(info.get("exif", b""), image)
            info["icc_profile"] = image.info.get("icc_profile") or b""
            data = jpeg_segments.with_metadata(source.read(), info, dots)
            return context.blobs.put(data, MEDIA_TYPES["JPEG"])
    pixels = load_deep_image(source)
    pixels.info = changed(pixels.info)  # type: ignore[arg-type]
    return pixels
