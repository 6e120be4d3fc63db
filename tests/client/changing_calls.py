"""A program whose calls change files in all ordinary ways. Run it in `project`; see `test_undone_calls`."""

# ruff: noqa: PLC0415 - a call imports what it needs

import logging
import os
import shutil
import sys
import tempfile
from pathlib import Path

ITEMS = 8
HERE = Path(__file__).resolve().parent


def prepare(project):
    """Create the files that the calls find."""
    for item in range(ITEMS):
        names = "replaced", "deleted", "moved", "edited", "rotated", "swap-a", "swap-b", "atomic", "copied", "cut"
        paths = [*(f"{name}{item}" for name in names), f"../beside/old{item}", f"kind{item}", f"mode{item}"]
        for path in (*paths, *(f"{tree}{item}/{rest}" for tree in ("tree", "gone") for rest in ("a", "deep/b"))):
            (project / path).parent.mkdir(parents=True, exist_ok=True)
            (project / path).write_text(f"{path}\n")
        (project / f"gone{item}/empty").mkdir()
    (project / "log").write_text("earlier\n")
    (project / "shared").write_text("shared\n")


def common(item):
    """What a call can also do on a device without a file view."""
    Path("out/deep").mkdir(parents=True, exist_ok=True)
    Path(f"out/deep/{item}").write_text("new")
    Path(f"replaced{item}").write_text("first")
    (HERE / f"replaced{item}").write_text("second")
    Path(f"../beside/old{item}").write_text("outside")
    Path(os.path.abspath(f"../beside/new{item}")).write_text("outside")
    os.remove(f"deleted{item}")
    os.rename(f"moved{item}", f"out/moved{item}")
    Path(f"atomic{item}.tmp").write_text("atomic")
    os.replace(f"atomic{item}.tmp", f"atomic{item}")
    for name in ("log", "new-log"):
        with open(name, "a") as log:
            log.write(f"line {item}\n")


def intricate(item):
    common(item)
    Path("shared").write_text(f"from {item}")
    os.rename(f"edited{item}", f"renamed{item}")
    with open(f"renamed{item}", "r+") as file:
        file.write("EDIT")
    with open(f"rotated{item}", "a") as file:
        file.write("more\n")
    os.rename(f"rotated{item}", f"rotated{item}.1")
    Path(f"rotated{item}").write_text("fresh")
    for source, target in ("a", "c"), ("b", "a"), ("c", "b"):
        os.rename(f"swap-{source}{item}", f"swap-{target}{item}")
    shutil.copy2(f"swap-a{item}", f"copied{item}")
    shutil.move(f"tree{item}", f"out/tree{item}")
    Path(f"out/tree{item}/a").write_text("changed in its new place")
    shutil.copytree(f"gone{item}", f"out/copy{item}")
    shutil.rmtree(f"gone{item}")
    Path(f"gone{item}").write_text("a file where a folder was")
    os.remove(f"kind{item}")
    Path(f"kind{item}/folder").mkdir(parents=True)
    os.truncate(f"cut{item}", 2)
    os.chmod(f"mode{item}", 0o400)
    Path(f"mode{item}").touch() if os.sep == "/" else None
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "draft").write_text("draft")
        shutil.move(Path(scratch, "draft"), f"out/final{item}")
    if os.sep == "/":
        os.symlink(f"replaced{item}", f"link{item}")
        Path(f"link{item}").write_text("through a link")
    logging.basicConfig(filename="kept-open.log", level=logging.INFO) if os.sep == "/" else None
    logging.info("item %d", item)
    if item == 3:
        raise ValueError(item)


def libraries(item):
    import numpy as np
    import pandas as pd
    import pyarrow as pa
    import pyarrow.parquet as pq
    from PIL import Image

    pd.DataFrame({"a": [item]}).to_csv(f"replaced{item}")
    pd.DataFrame({"a": [item]}).to_parquet(f"edited{item}")
    pq.write_table(pa.table({"a": [item]}), f"cut{item}")
    np.save(f"array{item}", np.arange(3))
    Image.new("L", (2, 2)).save(f"atomic{item}", "png")


if __name__ == "__main__":
    import meshwit

    function = globals()[sys.argv[1]]
    with meshwit.Executor() as executor:
        errors = [future.exception() for future in [executor.submit(function, item) for item in range(ITEMS)]]
    assert [repr(error) for error in errors if error] == ["ValueError(3)"] * (function is intricate), errors
