"""The Image controller: activities for single images and contact sheets."""

from collections.abc import Sequence
from pathlib import PurePath
from typing import TYPE_CHECKING, Annotated, Any

from meshwit.blob import Blob as BlobHandle
from meshwit.lang.hints.controller_hints import Advice, Given, Hints
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.annotations import (
    Array,
    Blob,
    Bool,
    DateTime,
    Double,
    Int,
    Map,
    Object,
    Script,
    String,
    StringCollection,
)
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.file_access.paths import existing_file, save
from meshwit.plugins.image.anchors import middle_part
from meshwit.plugins.image.composition import image_from_numbers, join_tiles, overlay, pad
from meshwit.plugins.image.contact_sheets import contact_sheet, write_text
from meshwit.plugins.image.file_formats import (
    MEDIA_TYPES,
    PillowImage,
    check_size,
    encode_image,
    identify,
    load_deep_image,
    load_edited_image,
    load_image,
    load_placed_image,
    open_image,
    stretch_note,
)
from meshwit.plugins.image.filters import (
    apply_filter,
    edit_image,
    enhance_image,
    fit_image,
    rotate_image,
    with_contrast,
)
from meshwit.plugins.image.high_bit_depth import FORMATS as DEEP_FORMATS
from meshwit.plugins.image.high_bit_depth import DeepImage
from meshwit.plugins.image.metadata.credits import ImageInfo, joined_info, overlaid_info
from meshwit.plugins.image.metadata.exif import keep_only_dpi, upright_size, without_gps
from meshwit.plugins.image.metadata.field_reading import photo_facts
from meshwit.plugins.image.metadata.keywords import without_position
from meshwit.plugins.image.types import IMAGE, Image, ImageCollection
from meshwit.plugins.variables.controller import ColorValue
from meshwit.plugins.variables.simple import Color

if TYPE_CHECKING:
    import numpy as np
    from PIL import Image as Pillow
    from PIL import ImageEnhance

    from meshwit.plugins.image import overwrite_guard
    from meshwit.plugins.image.metadata import dates, field_writing, lossless_edits
else:
    np = lazy_module("numpy")
    Pillow = lazy_module("PIL.Image")
    ImageEnhance = lazy_module("PIL.ImageEnhance")
    dates = lazy_module("meshwit.plugins.image.metadata.dates")
    overwrite_guard = lazy_module("meshwit.plugins.image.overwrite_guard")
    lossless_edits = lazy_module("meshwit.plugins.image.metadata.lossless_edits")
    field_writing = lazy_module("meshwit.plugins.image.metadata.field_writing")

_FORMATS = {
    ".png": "PNG",
    ".jpg": "JPEG",
    ".jpeg": "JPEG",
    ".webp": "WEBP",
    ".tif": "TIFF",
    ".tiff": "TIFF",
    ".gif": "GIF",
    ".bmp": "BMP",
}
ColorCollection = Annotated[Sequence[Color], Script("ColorCollection")]
_DOTS_MAX = 65_535
"""The highest DPI that a JPEG can store."""
_BLACK, _WHITE, _DARK = Color(0, 0, 0), Color(255, 255, 255), Color(32, 32, 36)


def _bytes_of(image: Any, *_: Any) -> float:
    return float(image.size) if isinstance(image, BlobHandle) else 0.0


def _bytes_of_all(images: Any, *_: Any) -> float:
    return sum(_bytes_of(image) for image in images)


def _fix_resize(given: Sequence[Given]) -> Advice | None:
    match given:
        case [image, Given(literal=float(factor)), *_] if 0 <= factor <= 1:
            help = f"write `Image.Resize({image.text}, Int(Image.Width({image.text}) * {factor}))`"
            return Advice(help, "a width is a number of pixels, not a factor")
    return None


_HINTS = Hints(
    rewrites={
        ("Image", 'Image.Filter({0}, "Blur")'): "blur gaussianblur soften",
        ("Image", 'Image.Filter({0}, "Sharpen")'): "sharpen",
        ("Image", 'Image.Filter({0}, "Grayscale")'): "grayscale greyscale gray grey desaturate blackandwhite",
        ("Image", 'Image.Filter({0}, "Invert")'): "invert negative negate",
        ("Image", 'Image.Filter({0}, "Sepia")'): "sepia",
        ("Image", 'Image.Filter({0}, "Edges")'): "edges findedges edgedetect",
    },
    fixes={"Image.Resize": _fix_resize},
)


def _find_format(path: str) -> str:
    kind = _FORMATS.get(PurePath(path).suffix.lower())
    if kind is None:
        raise ValueError(f'"{path}" does not have the extension of a writable image format: {", ".join(_FORMATS)}')
    return kind


def _encode_for(path: str, image: BlobHandle, quality: int | None) -> BlobHandle | bytes:
    kind = _find_format(path)
    is_ready = image.media_type == MEDIA_TYPES[kind] and quality is None
    return image if is_ready else encode_image(_load_for_format(kind, image), kind, quality)


def _prepare_save(context: Context, image: BlobHandle, path: str, quality: int | None = None) -> list[Any]:
    content = _encode_for(path, image, quality)
    if isinstance(content, bytes):
        content = context.blobs.put(content, MEDIA_TYPES[_find_format(path)])
    return [content, path, None]


class Images(Controller):
    """Images: reading, resizing, filters, formats and contact sheets. Results are PNG unless converted.

    An edited photo keeps its date, location, camera and serial number, author, copyright, keywords, DPI, IPTC
    persons shown and original file name, except as GIF or BMP. It loses its preview, maker notes, and editing
    history and settings.
    IPTC fields become XMP, unless XMP has no such field or the photo's XMP already sets it.
    Resizing, cropping and quarter turns keep a 16-bit photo's depth and colour profile, as PNG and TIFF. All other
    results are 8-bit sRGB; a note reports lost bit depth and conversion from CMYK, Adobe RGB, Display P3 or
    ProPhoto. Colour JPEGs and TIFFs embed the sRGB profile.
    Only the preview of a RAW file is read.
    """

    prefix = "Image"
    types = (IMAGE,)
    modules = ("PIL",)
    extra = "media"
    script_hints = _HINTS

    @activity(local=True, volatile=True, reads="path")
    def Open(self, context: Context, path: String) -> Image:
        """The image in a file on the leading device, unchanged; the file must be in an allowed folder.

        Reads PNG, JPEG, WebP, TIFF, GIF, BMP, TGA, PPM, JPEG 2000, AVIF, HEIC and OpenEXR. Of an OpenEXR file with
        layers, the final image is used. Its linear light is shown as plain sRGB, without Blender's view transform.
        An image may have at most 268,435,456 pixels (16,384 by 16,384).
        """
        file = existing_file(context, path)
        dates.warn_about_sidecar(file, path)
        with file.open("rb") as content:
            media_type = identify(content, str(file))
        return context.blobs.put_file(file, media_type, path)

    @activity(work=_bytes_of, aliases=("Image",))
    def FromBlob(self, blob: Blob) -> Image:
        """The image in a blob, for example from `Files.Read`; fails if it is corrupt or not an image."""
        return blob.retyped(identify(blob))

    @activity
    def Width(self, image: Image) -> Int:
        """The width of the upright image in pixels."""
        return _size(image)[0]

    @activity
    def Height(self, image: Image) -> Int:
        """The height of the upright image in pixels."""
        return _size(image)[1]

    @activity
    def Taken(self, image: Image) -> DateTime:
        """When a photo was taken, by the clock of its camera, else when it was last edited; fails without a date."""
        return dates.when_taken(image)

    @activity
    def Metadata(self, image: Image) -> Map:
        """A photo's EXIF, XMP and IPTC metadata: `Image.Metadata(photo).Rating >= 4`.

        The strings `Make`, `Model`, `Serial`, `Lens`, `Offset` (of the camera's clock, as `+02:00`), `Label`,
        `Title`, `Caption`, `Author`, `Copyright`, `Headline`, `Credit`, `Instructions`, `City` and `Location` are
        empty if missing. The numbers `Exposure` (seconds), `Aperture`, `FocalLength` (mm) and `Iso` are NULL if
        missing. `Rating` is 0 without stars, and -1 for a rejected photo. `Keywords` and `People` (IPTC persons
        shown) are collections. Accented letters are composed, as when typed. Maker notes are not read, although
        older cameras store lens and serial number only there. Nor are fields specific to digiKam and Microsoft.
        """
        with open_image(image) as opened:
            return photo_facts(opened)

    @activity(name="Files.Taken", local=True, volatile=True, sees_own_files=True)
    def taken_in_file(self, context: Context, path: String) -> DateTime:
        """When a photo or video file was taken, like `Image.Taken`, without reading the whole file.

        `.xmp` sidecar files are never read: have your software write to the photo itself. Videos from Android
        phones, and from cameras that know their time zone, use UTC. An `.xmp` or `.aae` file gets its photo's time,
        so that the two stay together.
        """
        file = existing_file(context, path)
        dates.warn_about_sidecar(file, path)
        return dates.when_taken(dates.photo_of(file))

    @activity(work=_bytes_of)
    def Resize(self, image: Image, width: Int, height: Int | None = None) -> Image:
        """The resized image; without a height, it keeps its aspect ratio."""
        pixels = load_deep_image(image)
        if height is None:
            height = max(1, round(pixels.height * width / pixels.width))
        size = check_size(width, height)
        if stretch := stretch_note(pixels.size, size):
            warn("size-changed", f"the image {stretch}: `Image.Thumbnail`, or a width alone, keeps the proportions")
        return pixels.resize(size, Pillow.Resampling.LANCZOS)

    @activity(work=_bytes_of)
    def Thumbnail(self, image: Image, size: Int) -> Image:
        """The image scaled down to fit a square of `size` pixels, proportions kept; a smaller one stays as it is."""
        return fit_image(image, size, size)

    @activity(name="Image.Thumbnail")
    def thumbnail_in_box(self, image: Image, width: Int, height: Int) -> Image:
        """The image scaled down to fit a box, proportions kept; a smaller one stays as it is."""
        return fit_image(image, width, height)

    @activity(work=_bytes_of)
    def Pad(self, image: Image, width: Int, height: Int, background: ColorValue = _BLACK) -> Image:
        """The image centred on a background of this size, scaled down if larger: for slide shows and mats."""
        return edit_image(image, lambda pixels: pad(pixels, check_size(width, height), background))

    @activity(work=_bytes_of)
    def Fill(self, image: Image, width: Int, height: Int) -> Image:
        """The image scaled to cover this size, with the overflow cropped evenly: for prints and tiles."""
        size, pixels = check_size(width, height), load_deep_image(image)
        return pixels.crop(middle_part(pixels.size, size)).resize(size, Pillow.Resampling.LANCZOS)

    @activity(work=_bytes_of)
    def Crop(self, image: Image, x: Int, y: Int, width: Int, height: Int) -> Image:
        """A part of the image, which must lie within it; x and y are the upper left corner of the part."""
        pixels = load_deep_image(image)
        check_size(width, height, "a part")
        if x < 0 or y < 0 or x + width > pixels.width or y + height > pixels.height:
            raise ValueError(
                f"the part at ({x}, {y}) of {width} x {height} pixels is not within the image of "
                f"{pixels.width} x {pixels.height}"
            )
        return pixels.crop((x, y, x + width, y + height))

    @activity(work=_bytes_of)
    def Rotate(self, image: Image, degrees: Double, expand: Bool = True, background: ColorValue | None = None) -> Image:
        """The image turned counterclockwise.

        With `expand` it grows to hold its corners, otherwise it keeps its size. Without a `background` the new corners
        are black, or transparent in an image that has transparent pixels.
        """
        return rotate_image(image, degrees, background, expand=expand)

    @activity(work=_bytes_of)
    def Filter(self, image: Image, name: String) -> Image:
        """The filtered image: Blur, Sharpen, Contour, Edges, Emboss, Detail, Smooth, Grayscale, Sepia, Invert,
        Autocontrast or Equalize. The last two stretch each channel separately, which removes any tint, even an
        intended one. None leaves the image unchanged."""
        return edit_image(image, lambda pixels: apply_filter(pixels, name))

    @activity(work=_bytes_of)
    def Brightness(self, image: Image, factor: Double) -> Image:
        """The image made brighter: 0 gives black, 1 changes nothing, 2 doubles the brightness."""
        return enhance_image(image, lambda pixels: ImageEnhance.Brightness(pixels).enhance(factor), factor)

    @activity(work=_bytes_of)
    def Contrast(self, image: Image, factor: Double) -> Image:
        """The image with more contrast: 0 gives plain grey, 1 changes nothing."""
        return enhance_image(image, lambda pixels: with_contrast(pixels, factor), factor)

    @activity(work=_bytes_of)
    def Saturation(self, image: Image, factor: Double) -> Image:
        """The image with stronger colours: 0 gives black and white, 1 changes nothing."""
        return enhance_image(image, lambda pixels: ImageEnhance.Color(pixels).enhance(factor), factor)

    @activity(work=_bytes_of)
    def WithDpi(self, context: Context, image: Image, dots: Double) -> Image:
        """The image with its dots per inch set, which determines the print size.

        Here and in the next three activities, a JPEG stays a JPEG with identical pixels; an embedded clip or preview
        is dropped.
        """
        if not 1 <= dots <= _DOTS_MAX:
            raise ValueError(f"dots per inch must be from 1 to {_DOTS_MAX:,}, got {dots:g}")
        return lossless_edits.update_metadata(context, image, dots)

    @activity(work=_bytes_of)
    def WithMetadata(self, context: Context, image: Image, facts: Map) -> Image:
        """The image with updated metadata: `Image.WithMetadata(photo, Map(Caption: "Finale", Keywords: ["stage"]))`.

        The `Image.Metadata` fields that do not come from the camera are written as XMP; caption, author and
        copyright also as EXIF. Each replaces the old value; an empty value or NULL removes it. Other metadata is
        treated as in any edited photo, so use this for copies, not for an archive.
        `City` and `Location` also remove IPTC's locations shown and created.
        """
        written = field_writing.WrittenFacts(facts)
        return lossless_edits.update_metadata(context, image, exif=written.apply_to_exif, xmp=written.apply_to_xmp)

    @activity(work=_bytes_of)
    def WithoutGps(self, context: Context, image: Image) -> Image:
        """The image without its GPS position. Place names in captions and other fields are kept."""
        return lossless_edits.update_metadata(context, image, exif=without_gps, xmp=without_position)

    @activity(work=_bytes_of)
    def WithoutMetadata(self, context: Context, image: Image) -> Image:
        """The image without date, place, camera, author, copyright, keywords and all other XMP, such as a 360° mark."""
        return lossless_edits.update_metadata(context, image, is_bare=True, exif=keep_only_dpi, xmp=lambda _: b"")

    @activity(work=_bytes_of)
    def Convert(self, context: Context, image: Image, format: String, quality: Int | None = None) -> Image:
        """The image as PNG, JPEG, WEBP, TIFF, GIF or BMP; JPEG and WEBP take a `quality` from 1 to 100, default 90.

        At 95 and above, a JPEG stores colour for every pixel instead of every four.
        """
        kind = {"JPG": "JPEG", "TIF": "TIFF"}.get(format.upper(), format.upper())
        return context.blobs.put(encode_image(_load_for_format(kind, image), kind, quality), MEDIA_TYPES[kind])

    @activity(work=_bytes_of_all)
    def ContactSheet(
        self,
        images: ImageCollection,
        columns: Int = 0,
        cell: Int = 192,
        captions: StringCollection | None = None,
        background: ColorValue = _DARK,
        font: Blob | None = None,
    ) -> Image:
        """All images on one sheet, in rows, each in a square of `cell` pixels. Without `columns`, the sheet is
        roughly square.

        A NULL from a skipped task leaves its cell empty. `font` works as in `Image.Text`, and metadata is kept as in
        `Image.Join`. Captions are one line.
        """
        infos: list[ImageInfo] = []

        def load_image(position: int) -> PillowImage | None:
            if (image := images[position]) is None:
                return None
            pixels = load_placed_image(image, scale_to=2 * cell)
            infos.append(pixels.info)
            return pixels

        letters = b"" if font is None else font.read()
        sheet = contact_sheet(len(images), load_image, columns, cell, captions or (), background, letters)
        sheet.info = joined_info(infos)
        return sheet

    @activity(work=_bytes_of)
    def Text(
        self,
        image: Image,
        text: String,
        x: Int = 8,
        y: Int = 8,
        size: Int = 24,
        color: ColorValue = _WHITE,
        font: Blob | None = None,
        corner: String = "TopLeft",
    ) -> Image:
        """The image with text drawn on it, `size` pixels high. x and y are offsets from a `corner`: TopLeft,
        TopRight, BottomLeft or BottomRight. Top, Bottom, Left, Right and Center centre it on that edge or the image;
        offsets along the edge, or from the Center, are ignored.

        `font` is a TrueType or OpenType file. Without one, non-ASCII text uses a system font and so looks different
        from other text.
        """
        letters = b"" if font is None else font.read()
        return edit_image(
            image,
            lambda pixels: write_text(
                image=pixels, text=text, x=x, y=y, size=size, ink=color, font=letters, corner=corner
            ),
        )

    @activity(work=_bytes_of)
    def Overlay(
        self,
        image: Image,
        picture: Image,
        x: Int = 0,
        y: Int = 0,
        width: Int | None = None,
        opacity: Double = 1.0,
        corner: String = "TopLeft",
    ) -> Image:
        """The image with an overlay, such as a logo, scaled to `width` pixels if given.

        x and y are offsets from the left and top edges; negative ones, as in `x: -20, y: -20`, from the right and
        bottom. `opacity` ranges from 0 (invisible) to 1. If the background is mostly one colour and not a photo, an
        overlay covering at least a tenth of it keeps its own metadata, except for any dpi the background sets. A
        note reports lost credits. With a `corner`, as in `Image.Text`, x and y are measured from there, but not
        along an edge; from the Center they go right and down.
        """
        ground, front = load_edited_image(image), load_placed_image(picture)
        whole = overlay(ground, front, x, y, width, opacity, corner)
        whole.info = overlaid_info(ground, front, (width or front.width) ** 2 * front.height / front.width)
        return whole

    @activity
    def Difference(self, a: Image, b: Image) -> Double:
        """The difference of two images of the same size: the mean over all channels, from 0 (equal) to 255."""
        left, right = load_image(a), load_image(b)
        if left.size != right.size:
            raise ValueError(
                f"images of {left.width} x {left.height} and {right.width} x {right.height} pixels cannot be "
                "compared: they must have the same size"
            )
        mode = "RGBA" if "RGBA" in (left.mode, right.mode) else "RGB"
        first, second = (np.asarray(one.convert(mode), dtype=np.int16) for one in (left, right))
        return float(np.abs(first - second).mean())

    @activity
    def Color(self, width: Int, height: Int, color: ColorValue) -> Image:
        """An image of one colour."""
        size = check_size(width, height)
        if color.a == 255:
            return Pillow.new("RGB", size, (color.r, color.g, color.b))
        return Pillow.new("RGBA", size, (color.r, color.g, color.b, color.a))

    @activity
    def FromNumbers(
        self,
        rows: Array,
        colors: ColorCollection = (_BLACK, _WHITE),
        low: Double | None = None,
        high: Double | None = None,
    ) -> Image:
        """An image with one pixel per number, given in rows: `[[0, 1], [1, 0]]`. NULL is drawn as the smallest.

        The smallest number, or `low`, gets the first colour, and the largest, or `high`, the last; the rest are
        interpolated.
        """
        return image_from_numbers(rows, colors, low, high)

    @activity(name="Image.FromNumbers")
    def from_matrix(
        self,
        rows: Object,
        colors: ColorCollection = (_BLACK, _WHITE),
        low: Double | None = None,
        high: Double | None = None,
    ) -> Image:
        """The same for a Matrix."""
        return image_from_numbers(rows, colors, low, high)

    @activity(work=_bytes_of_all)
    def Join(self, tiles: ImageCollection, columns: Int) -> Image:
        """The tiles joined into one image without gaps, `columns` per row.

        Keeps the metadata common to all tiles, ignoring those without EXIF or credit, such as a caption strip.
        """
        loaded = [load_edited_image(tile) for tile in tiles]
        whole = join_tiles(loaded, columns)
        whole.info = joined_info([each.info for each in loaded])
        return whole

    @activity(local=True, effect=True, writes="path", deferrable=True, prepare=_prepare_save)
    def Save(self, context: Context, image: Image, path: String, quality: Int | None = None) -> None:
        """Writes the image to a file on the leading device, in the format given by its extension.

        Creates folders. An existing photo that has a camera or date and was not made by meshwit is preserved: as
        `NAME.jpg_original` if the image derives from it, otherwise as `NAME.own1.jpg`, like a result that was edited
        since. Other files are replaced, with a note if their content changes. The rest of the folder is untouched.
        `quality` works as in `Image.Convert`.
        """
        content = _encode_for(path, image, quality)
        save(context, path, content, lambda file, was: overwrite_guard.preserve_photo(context, file, path, image, was))


def _size(image: BlobHandle) -> tuple[int, int]:
    with open_image(image) as found:
        return upright_size(found)


def _load_for_format(kind: str, image: BlobHandle) -> PillowImage | DeepImage:
    """The pixels of an image, with as many bits as the format can hold."""
    return load_deep_image(image) if kind in DEEP_FORMATS else load_edited_image(image)
