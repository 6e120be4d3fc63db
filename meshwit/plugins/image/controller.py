"""The controller Image: activities on single images, and contact sheets of many."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePath
from typing import TYPE_CHECKING, Annotated, Any

from meshwit.blob import Blob as BlobHandle
from meshwit.lazy import lazy_module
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
from meshwit.plugins.image.changes import changed_image, enhanced_image, fitted_image, rotated_image
from meshwit.plugins.image.coding import (
    MEDIA_TYPES,
    Picture,
    checked_size,
    encode_image,
    identify,
    load_deep_image,
    load_edited_image,
    load_image,
    load_placed_image,
    opened_image,
    stretch_note,
)
from meshwit.plugins.image.credits import PictureInfo, joined_info, overlaid_info
from meshwit.plugins.image.deep import FORMATS as DEEP_FORMATS
from meshwit.plugins.image.deep import DeepImage
from meshwit.plugins.image.filters import apply_filter, with_contrast
from meshwit.plugins.image.keywords import without_position
from meshwit.plugins.image.making import joined, overlaid, padded, picture_of
from meshwit.plugins.image.metadata import only_dots, upright_size, without_gps
from meshwit.plugins.image.photo_facts import photo_facts
from meshwit.plugins.image.placing import middle_part
from meshwit.plugins.image.sheet import contact_sheet, write_text
from meshwit.plugins.image.types import IMAGE, Image, ImageCollection
from meshwit.plugins.owned_files import existing_file, save
from meshwit.plugins.variables.controller import ColorValue
from meshwit.plugins.variables.simple import Color

if TYPE_CHECKING:
    import numpy as np
    from PIL import Image as Pillow
    from PIL import ImageEnhance

    from meshwit.plugins.image import dates, originals, relabelling, written_facts
else:
    np = lazy_module("numpy")
    Pillow = lazy_module("PIL.Image")
    ImageEnhance = lazy_module("PIL.ImageEnhance")
    dates = lazy_module("meshwit.plugins.image.dates")
    originals = lazy_module("meshwit.plugins.image.originals")
    relabelling = lazy_module("meshwit.plugins.image.relabelling")
    written_facts = lazy_module("meshwit.plugins.image.written_facts")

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
"""Of a JPEG."""
_BLACK, _WHITE, _DARK = Color(0, 0, 0), Color(255, 255, 255), Color(32, 32, 36)


def _bytes_of(image: Any, *_: Any) -> float:
    return float(image.size) if isinstance(image, BlobHandle) else 0.0


def _bytes_of_all(images: Any, *_: Any) -> float:
    return sum(_bytes_of(image) for image in images)


class Images(Controller):
    """Images: reading, sizes, filters, formats, contact sheets. All results are PNG unless converted.

    A changed photo keeps its date, place, camera with serial number, author, copyright, keywords and dots per inch,
    IPTC's persons shown and its original file name, except as GIF or BMP. It loses its preview, the notes of the
    camera's maker, and the history and settings of editing programs.
    Fields of IPTC become XMP, unless XMP has no such field, or the photo's XMP has it already.
    Sizes, parts and quarter turns of a photo of 16 bits per channel keep these and its colour profile, as PNG and TIFF.
    All other results have 8 bits in sRGB; a note tells of lost bits, and of CMYK, Adobe RGB, Display P3 and ProPhoto.
    A JPEG or TIFF in colour has the profile of sRGB embedded.
    Of a RAW file only the preview is read.
    """

    prefix = "Image"
    types = (IMAGE,)
    modules = ("PIL",)
    extra = "media"

    @activity(local=True, volatile=True)
    def Open(self, context: Context, path: String) -> Image:
        """The image in a file on the leading device, unchanged; the file must be in an allowed folder."""
        file = existing_file(context, path)
        dates.tell_of_sidecar(file, path)
        with file.open("rb") as content:
            media_type = identify(content, str(file))
        return context.blobs.put_file(file, media_type, path)

    @activity(work=_bytes_of, aliases=("Image",))
    def FromBlob(self, blob: Blob) -> Image:
        """The image in a blob, for example from `Files.Read`; fails if it is no image, or broken."""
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
        """The facts that a photo tells in EXIF, XMP and IPTC: `Image.Metadata(photo).Rating >= 4`.

        The texts `Make`, `Model`, `Serial`, `Lens`, `Offset` (of the camera's clock, as `+02:00`), `Label`, `Title`,
        `Caption`, `Author`, `Copyright`, `Headline`, `Credit`, `Instructions`, `City` and `Location` are empty if it
        does not tell. The numbers `Exposure` (seconds), `Aperture`, `FocalLength` (mm) and `Iso` are NULL then.
        `Rating` is 0 without stars, and -1 for a rejected photo. `Keywords` and `People` (IPTC's persons shown) are
        collections. Accents are joined with their letters, as keyboards write them. Notes of the camera's maker are not
        read: older cameras have lens and serial number only there. Nor are the own fields of digiKam and Microsoft.
        """
        with opened_image(image) as opened:
            return photo_facts(opened)

    @activity(name="Files.Taken", local=True, volatile=True)
    def taken_in_file(self, context: Context, path: String) -> DateTime:
        """When the photo or film in a file was taken, as `Image.Taken`, without reading all of it.

        An `.xmp` file beside a photo is not read, here and elsewhere: have its program write into the photo. Films of
        Android phones, and of cameras that know their time zone, tell the time in UTC. The time of an `.xmp` or `.aae`
        file is that of its photo, so that both stay together.
        """
        file = existing_file(context, path)
        dates.tell_of_sidecar(file, path)
        return dates.when_taken(dates.photo_of(file))

    @activity(work=_bytes_of)
    def Resize(self, image: Image, width: Int, height: Int | None = None) -> Image:
        """The image in another size; without a height it keeps its proportions."""
        pixels = load_deep_image(image)
        if height is None:
            height = max(1, round(pixels.height * width / pixels.width))
        size = checked_size(width, height)
        if stretch := stretch_note(pixels.size, size):
            print(f"the image {stretch}: `Image.Thumbnail`, or a width alone, keeps the proportions")
        return pixels.resize(size, Pillow.Resampling.LANCZOS)

    @activity(work=_bytes_of)
    def Thumbnail(self, image: Image, size: Int) -> Image:
        """The image scaled down to fit a square of `size` pixels, proportions kept; a smaller one stays as it is."""
        return fitted_image(image, size, size)

    @activity(name="Image.Thumbnail")
    def thumbnail_in_box(self, image: Image, width: Int, height: Int) -> Image:
        """The image scaled down to fit a box, proportions kept; a smaller one stays as it is."""
        return fitted_image(image, width, height)

    @activity(work=_bytes_of)
    def Pad(self, image: Image, width: Int, height: Int, background: ColorValue = _BLACK) -> Image:
        """The image in the middle of a ground of this size, scaled down if it is larger: for slide shows and mats."""
        return changed_image(image, lambda pixels: padded(pixels, checked_size(width, height), background))

    @activity(work=_bytes_of)
    def Fill(self, image: Image, width: Int, height: Int) -> Image:
        """The image scaled to cover this size, and cut evenly at the two edges that stand out: for prints and tiles."""
        size, pixels = checked_size(width, height), load_deep_image(image)
        return pixels.crop(middle_part(pixels.size, size)).resize(size, Pillow.Resampling.LANCZOS)

    @activity(work=_bytes_of)
    def Crop(self, image: Image, x: Int, y: Int, width: Int, height: Int) -> Image:
        """A part of the image, which must lie within it; x and y are the upper left corner of the part."""
        pixels = load_deep_image(image)
        checked_size(width, height, "a part")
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
        return rotated_image(image, degrees, background, expand=expand)

    @activity(work=_bytes_of)
    def Filter(self, image: Image, name: String) -> Image:
        """The image after a filter: Blur, Sharpen, Contour, Edges, Emboss, Detail, Smooth, Grayscale, Sepia, Invert,
        Autocontrast or Equalize. The last two stretch each colour by itself, which removes a tint, also a wanted one.
        None changes nothing.
        """
        return changed_image(image, lambda pixels: apply_filter(pixels, name))

    @activity(work=_bytes_of)
    def Brightness(self, image: Image, factor: Double) -> Image:
        """The image made brighter: 0 gives black, 1 changes nothing, 2 doubles the brightness."""
        return enhanced_image(image, lambda pixels: ImageEnhance.Brightness(pixels).enhance(factor), factor)

    @activity(work=_bytes_of)
    def Contrast(self, image: Image, factor: Double) -> Image:
        """The image with more contrast: 0 gives plain grey, 1 changes nothing."""
        return enhanced_image(image, lambda pixels: with_contrast(pixels, factor), factor)

    @activity(work=_bytes_of)
    def Saturation(self, image: Image, factor: Double) -> Image:
        """The image with stronger colours: 0 gives black and white, 1 changes nothing."""
        return enhanced_image(image, lambda pixels: ImageEnhance.Color(pixels).enhance(factor), factor)

    @activity(work=_bytes_of)
    def WithDpi(self, context: Context, image: Image, dots: Double) -> Image:
        """The image with so many dots per inch, which give the size of a print.

        A JPEG stays one, with its very pixels, here and in the next three; a clip or preview in its file is left out.
        """
        if not 1 <= dots <= _DOTS_MAX:
            raise ValueError(f"dots per inch must be from 1 to {_DOTS_MAX:,}, got {dots:g}")
        return relabelling.relabelled(context, image, dots)

    @activity(work=_bytes_of)
    def WithMetadata(self, context: Context, image: Image, facts: Map) -> Image:
        """The image with other facts: `Image.WithMetadata(photo, Map(Caption: "Finale", Keywords: ["stage"]))`.

        The facts of `Image.Metadata` that do not come from the camera are written as XMP; caption, author and
        copyright as EXIF too. Each replaces the one that was there; an empty one or NULL removes it. Other metadata
        is kept as in any changed photo, so use it for copies, not for an archive.
        `City` and `Location` also remove IPTC's locations shown and created.
        """
        written = written_facts.WrittenFacts(facts)
        return relabelling.relabelled(context, image, exif=written.in_exif, xmp=written.in_xmp)

    @activity(work=_bytes_of)
    def WithoutGps(self, context: Context, image: Image) -> Image:
        """The image without the position at which it was taken. Names of places in captions and other fields stay."""
        return relabelling.relabelled(context, image, exif=without_gps, xmp=without_position)

    @activity(work=_bytes_of)
    def WithoutMetadata(self, context: Context, image: Image) -> Image:
        """The image without date, place, camera, author, copyright, keywords and all other XMP, such as a 360° mark."""
        return relabelling.relabelled(context, image, is_bare=True, exif=only_dots, xmp=lambda _: b"")

    @activity(work=_bytes_of)
    def Convert(self, context: Context, image: Image, format: String, quality: Int | None = None) -> Image:
        """The image as PNG, JPEG, WEBP, TIFF, GIF or BMP; JPEG and WEBP have a `quality` from 1 to 100, else 90.

        From 95 on, a JPEG has a colour for each pixel, not one for four.
        """
        kind = {"JPG": "JPEG", "TIF": "TIFF"}.get(format.upper(), format.upper())
        return context.blobs.put(encode_image(_loaded_for(kind, image), kind, quality), MEDIA_TYPES[kind])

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
        """All images on one sheet, in rows; each in a square of `cell` pixels. Without `columns` it is about square.

        A NULL, from a skipped task, leaves its place empty. `font` is that of `Image.Text`. Metadata is kept as by
        `Image.Join`. A caption is one line.
        """
        infos: list[PictureInfo] = []

        def picture(position: int) -> Picture | None:
            if (image := images[position]) is None:
                return None
            pixels = load_placed_image(image, scale_to=2 * cell)
            infos.append(pixels.info)
            return pixels

        letters = b"" if font is None else font.read()
        sheet = contact_sheet(len(images), picture, columns, cell, captions or (), background, letters)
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
        """The image with a text on it, `size` pixels high; x and y are its distance from a `corner` of the image:
        TopLeft, TopRight, BottomLeft or BottomRight. Top, Bottom, Left, Right and Center put it in the middle of that
        edge, or of the image; a distance along the edge, or from the Center, does not count.

        `font` is a TrueType or OpenType file; without one, a text with letters beyond ASCII is written in a font of the
        device, and so looks unlike others.
        """
        letters = b"" if font is None else font.read()
        return changed_image(image, lambda pixels: write_text(pixels, text, x, y, size, color, letters, corner))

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
        """The image with another picture on it, such as a logo, in `width` pixels if given.

        x and y are the distance from the left and upper edge; negative ones, as in `x: -20, y: -20`, from the right and
        lower one. `opacity` goes from 0, not to be seen, to 1. A picture that fills a tenth or more of a ground
        that is no photo, and mostly of one colour, keeps its own metadata, but for the dpi of a ground that has
        them. A note names a credit that is lost. With a `corner`, as of `Image.Text`, x and y count from there, but
        not along an edge; from the Center they go right and down.
        """
        ground, front = load_edited_image(image), load_placed_image(picture)
        whole = overlaid(ground, front, x, y, width, opacity, corner)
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
        size = checked_size(width, height)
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
        """An image with a pixel for each number in rows: `[[0, 1], [1, 0]]`. NULL looks like the smallest.

        The smallest number, or `low`, has the first colour, the largest, or `high`, the last; others lie between them.
        """
        return picture_of(rows, colors, low, high)

    @activity(name="Image.FromNumbers")
    def from_matrix(
        self,
        rows: Object,
        colors: ColorCollection = (_BLACK, _WHITE),
        low: Double | None = None,
        high: Double | None = None,
    ) -> Image:
        """The same for a Matrix."""
        return picture_of(rows, colors, low, high)

    @activity(work=_bytes_of_all)
    def Join(self, tiles: ImageCollection, columns: Int) -> Image:
        """The tiles as one image, in rows of so many, without gaps.

        It keeps the metadata that all have alike, but for tiles without EXIF and credit, such as a strip for a caption.
        """
        pictures = [load_edited_image(tile) for tile in tiles]
        whole = joined(pictures, columns)
        whole.info = joined_info([each.info for each in pictures])
        return whole

    @activity(local=True, effect=True)
    def Save(self, context: Context, image: Image, path: String, quality: Int | None = None) -> None:
        """Writes the image to a file on the leading device, in the format of the file name's ending.

        Folders are created. A photo of that name, which names its camera or date and was not made by meshwit, is kept:
        as `NAME.jpg_original` if the image was made of it, else as `NAME.own1.jpg`, like a result that was changed
        since. Other files are replaced, with a note if their content changes. The rest of the folder stays.
        `quality` is that of `Image.Convert`.
        """
        kind = _FORMATS.get(PurePath(path).suffix.lower())
        if kind is None:
            raise ValueError(f'"{path}" does not have the extension of a writable image format: {", ".join(_FORMATS)}')
        is_ready = image.media_type == MEDIA_TYPES[kind] and quality is None
        content = image if is_ready else encode_image(_loaded_for(kind, image), kind, quality)
        save(context, path, content, lambda file, was: originals.spare_photo(file, path, image, was))


def _size(image: BlobHandle) -> tuple[int, int]:
    with opened_image(image) as found:
        return upright_size(found)


def _loaded_for(kind: str, image: BlobHandle) -> Picture | DeepImage:
    """The pixels of an image, with as many bits as the format can hold."""
    return load_deep_image(image) if kind in DEEP_FORMATS else load_edited_image(image)
