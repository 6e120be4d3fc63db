"""Shrinks photos: `python thumbnails.py POOL`, with a number of processes, `meshwit`, or the address of Dask."""

import importlib
import io
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from PIL import Image


def shrink(data: bytes) -> bytes:
    result = io.BytesIO()
    Image.open(io.BytesIO(data)).resize((600, 400), Image.Resampling.LANCZOS).save(result, "JPEG")
    return result.getvalue()


def shrink_file(photo: Path) -> None:
    Path("out", photo.name).write_bytes(shrink(photo.read_bytes()))


if __name__ == "__main__":
    pool, photos = sys.argv[1], sorted(Path("in").iterdir())
    if "://" in pool:  # its workers have none of the files
        with importlib.import_module("distributed").Client(pool) as client:
            futures = [client.submit(shrink, photo.read_bytes(), pure=False) for photo in photos]
            for photo, data in zip(photos, client.gather(futures), strict=True):
                Path("out", photo.name).write_bytes(data)
    else:
        with ProcessPoolExecutor(int(pool)) if pool.isdigit() else importlib.import_module(pool).Executor() as executor:
            list(executor.map(shrink_file, photos))
