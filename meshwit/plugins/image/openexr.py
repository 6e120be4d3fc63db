"""Reads an OpenEXR file, with any number of layers, as a Pillow image in 8-bit sRGB.

The file holds linear light with premultiplied alpha. It is shown as Blender's view transform "Standard" shows it, so
light above white is clipped.
"""

import importlib
from collections.abc import Collection, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageFile

SAMPLES_MAX: Final = 2**30
"""Limits the samples of all channels together, which are decoded at once. This is up to 4 GB, or 120 channels at 4K."""
_BAND_ROWS: Final = 256
"""Rows that are converted at once, which bounds the temporary arrays."""
_D65, _ACES_WHITE = (0.3127, 0.3290), (0.32168, 0.33767)
_REC709: Final = (0.64, 0.33, 0.30, 0.60, 0.15, 0.06, *_D65)
_CHROMATICITIES: Final = {
    "lin_ap0_scene": (0.7347, 0.2653, 0.0, 1.0, 0.0001, -0.077, *_ACES_WHITE),
    "lin_ap1_scene": (0.713, 0.293, 0.165, 0.830, 0.128, 0.044, *_ACES_WHITE),
    "lin_p3d65_scene": (0.680, 0.320, 0.265, 0.690, 0.150, 0.060, *_D65),
    "lin_rec2020_scene": (0.708, 0.292, 0.170, 0.797, 0.131, 0.046, *_D65),
}
"""The x and y of red, green, blue and white, by the attribute `colorInteropID`, which Blender 5 writes."""
_BRADFORD: Final = np.array([[0.8951, 0.2664, -0.1614], [-0.7502, 1.7135, 0.0367], [0.0389, -0.0685, 1.0296]])


class ExrImage(ImageFile.ImageFile):
    """The final image of a file, or else its first layer. Raises ImportError, and ValueError for a damaged file.

    Attributes:
        samples: their number in all channels.
        layer: the name of the layer that is read, if there are several.
    """

    format = "EXR"

    def _open(self) -> None:
        self._is_loaded = False
        headers = self._read(lambda part: dict(part.header), header_only=True)
        if any("deep" in str(header["type"]) for header in headers):
            raise ValueError("OpenEXR files with deep data are not read")
        self.samples = sum(len(each["channels"]) * int(np.prod(_size(each["dataWindow"]))) for each in headers)
        if self.samples > SAMPLES_MAX:
            raise ValueError(f"its layers have {self.samples:,} samples, and at most {SAMPLES_MAX:,} are read")
        parts = {each.name: at for at, header in reversed(list(enumerate(headers))) for each in header["channels"]}
        if "RY" in parts:
            raise ValueError("OpenEXR files with luminance and chroma channels are not read")
        colours = _choose_channels(parts)
        self._part, layer = parts[colours[0]], colours[0].rpartition(".")[0]
        alpha = f"{layer}.A".lstrip(".")
        self._channels = [*colours, alpha] if parts.get(alpha) == self._part else colours
        self._header = headers[0] | headers[self._part]
        self.layer = (layer or "RGB") if len({name.rpartition(".")[0] for name in parts}) > 1 else ""
        self._size, self._mode = _size(self._header["displayWindow"]), "RGBA"[: len(self._channels)]

    def load(self) -> Any:
        """Decode the pixels."""
        if not self._is_loaded:
            planes = self._read(lambda part: {name: each.pixels for name, each in part.channels.items()})[self._part]
            matrix, image = _matrix_to_rec709(self._header), Image.new(self.mode, self.size)
            left, top = map(int, self._header["dataWindow"][0] - self._header["displayWindow"][0])
            for row in range(0, len(planes[self._channels[0]]), _BAND_ROWS):
                band = np.dstack([planes[name][row : row + _BAND_ROWS] for name in self._channels])
                image.paste(Image.fromarray(_to_srgb(band, matrix)), (left, top + row))
            self.im, self._is_loaded = image.im, True
        return Image.Image.load(self)

    def _read(self, take: Any, *, header_only: bool = False) -> list[Any]:
        """What `take` returns for each part; the library empties the parts when it closes the file."""
        exr = importlib.import_module("OpenEXR")
        assert self.fp is not None
        self.fp.seek(0)
        try:
            with exr.File(self.fp, separate_channels=True, header_only=header_only) as opened:
                found = list(map(take, opened.parts))
        except Exception as reason:  # decoders raise anything for a damaged file
            raise ValueError(str(reason)) from None
        if not found:
            raise ValueError("its pixels cannot be decoded")
        return found


def _size(window: Any) -> tuple[int, int]:
    (left, top), (right, bottom) = (map(int, corner) for corner in window)
    return right - left + 1, bottom - top + 1


def _choose_channels(names: Collection[str]) -> list[str]:
    """Blender names them `LAYER.PASS.R`; the compositor's layer is `Composite`."""
    layers = sorted({name[:-1] for name in names})
    layers.sort(key=lambda layer: (layer != "", not layer.startswith("Composite."), "Combined" not in layer))
    triples = ([layer + letter for letter in letters] for letters in ("RGB", "XYZ") for layer in layers)
    grey = min(names, key=lambda name: (name != "Y", name == "A", name))
    return next((triple for triple in triples if all(name in names for name in triple)), [grey] * 3)


def _matrix_to_rec709(header: dict[str, Any]) -> NDArray[Any]:
    """Converts linear colours to the primaries and the white of sRGB, which are also the format's default."""
    own = header.get("chromaticities") or _CHROMATICITIES.get(header.get("colorInteropID", ""), _REC709)
    return np.linalg.solve(_matrix_to_cones(_REC709), _matrix_to_cones(own)).astype(np.float32)


def _matrix_to_cones(chromaticities: Sequence[float]) -> NDArray[Any]:
    """Converts linear colours to Bradford's cone responses, relative to those of white."""
    x, y = np.reshape(chromaticities, (4, 2)).T
    cones = _BRADFORD @ np.array([x, y, 1 - x - y])
    primaries, white = cones[:, :3], cones[:, 3:]
    matrix: NDArray[Any] = primaries * np.linalg.solve(primaries, white).T / white
    return matrix


def _to_srgb(samples: NDArray[Any], matrix: NDArray[Any]) -> NDArray[np.uint8]:
    values = np.nan_to_num(samples.astype(np.float32), posinf=1e6, neginf=0)
    light, alpha = values[..., :3] @ matrix.T, values[..., 3:]
    if alpha.size:
        np.divide(light, alpha, out=light, where=alpha > 1e-6)
    light = light.clip(0, 1)
    encoded = np.where(light <= 0.0031308, 12.92 * light, 1.055 * light ** (1 / 2.4) - 0.055)  # IEC 61966-2-1
    pixels: NDArray[np.uint8] = (255 * np.dstack([encoded, alpha.clip(0, 1)])).round().astype(np.uint8)
    return pixels
