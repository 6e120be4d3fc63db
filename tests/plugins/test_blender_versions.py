"""Which Blender saved a file, and which one of a device opens it."""

import gzip
import runpy
import sys
from compression import zstd
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshwit.plugins.blender import blend_file
from meshwit.plugins.blender import installations as blenders
from meshwit.plugins.blender.blend_file import find_strings, version_of
from meshwit.plugins.blender.frame_assembly import warn_mixed_versions
from meshwit.plugins.blender.installations import Blender, blender_for
from meshwit.plugins.blender.types import RenderResultValue
from meshwit.plugins.blender.version_choice import requirement, versions_for
from meshwit.requirements.expressions import parse_requirement

HEADS = {
    b"BLENDER-v304REND": (3, 4),
    b"BLENDER_v279REND": (2, 79),
    b"BLENDER17-01v0500REND": (5, 0),
    b"BLENDER-v410DATA": (4, 10),
}


@pytest.mark.parametrize(("head", "version"), HEADS.items(), ids=str)
@pytest.mark.parametrize("packed", [bytes, gzip.compress, zstd.compress], ids=["plain", "gzip", "zstandard"])
def test_reads_version_of_compressed_file(tmp_path, head, version, packed):
    file = tmp_path / "shot.blend"
    file.write_bytes(packed(head + bytes(range(256)) * 400))
    assert version_of(file) == version


@pytest.mark.parametrize(
    "content", [b"", b"hello", b"BLENDER", b"\x28\xb5\x2f\xfdrubbish", b"\x1f\x8b", gzip.compress(b"x", mtime=0)]
)
def test_other_files_are_not_scenes(tmp_path, content):
    (tmp_path / "shot.blend").write_bytes(content)
    with pytest.raises(ValueError, match=r"shot\.blend is not a \.blend file, or a damaged one"):
        version_of(tmp_path / "shot.blend")


def test_same_or_next_newer_version_opens_scene():
    old, middle, new = (Blender(version, (), ("blender",)) for version in ((3, 4, 1), (4, 2, 3), (5, 0, 1)))
    here = [old, middle, new]
    assert blender_for((3, 4), here) is old
    assert blender_for((3, 6), here) is blender_for((4, 2), here) is middle
    assert blender_for((5, 0), here) is new
    assert blender_for((5, 1), here) is None
    full = Blender((4, 4, 0), ("denoiser", "osl"), ("blender",))
    assert blender_for((3, 4), [old, middle, full, new], ["denoiser"]) is full


DEVICES = {
    "den": {"blender": "3.4.1", "blender.3.4": "3.4.1"},
    "lap": {"blender": "4.2.3", "blender.4.2": "4.2.3", "blender.4.2.denoiser": True},
    "pi": {"memory": 1},
    "tower": {"blender": "5.0.1", "blender.4.10": "4.10.0", "blender.5.0": "5.0.1", "blender.5.0.denoiser": True},
}


def test_version_choice_respects_required_features():
    assert versions_for((3, 4), [], DEVICES) == [(3, 4), (4, 2), (4, 10), (5, 0)]
    assert versions_for((3, 4), ["denoiser"], DEVICES) == [(4, 2), (5, 0)]
    fast = parse_requirement(requirement(versions_for((3, 4), ["denoiser"], DEVICES), ["denoiser"]))
    assert [name for name, each in DEVICES.items() if fast.met_by(each)] == ["lap", "tower"]
    with pytest.raises(ValueError, match=r"needs Blender 5\.0 or newer with osl: den has 3\.4\.1; .*; pi has none"):
        versions_for((5, 0), ["osl"], DEVICES)
    with pytest.raises(ValueError, match=r"with eevee: .*\. eevee needs a GPU"):
        versions_for((3, 4), ["eevee"], DEVICES)


@pytest.mark.parametrize("packed", [bytes, gzip.compress, zstd.compress], ids=["plain", "gzip", "zstandard"])
def test_strings_are_found_at_any_offset(tmp_path, monkeypatch, packed):
    monkeypatch.setattr(blend_file, "_CHUNK_BYTES", 100)
    file = tmp_path / "shot.blend"
    file.write_bytes(packed(b"BLENDER-v304" + bytes(80) + b"//out/shot_" + bytes(300) + b"wood.png"))
    assert find_strings([file], ["//out/", "wood.png", "secret.txt", ""]) == {"//out/", "wood.png"}


@pytest.mark.parametrize(("versions", "expected"), [(["4.2", "", "4.2"], False), (["5.0", "4.2"], True)])
def test_mixed_versions_warn(capsys, versions, expected):
    warn_mixed_versions([RenderResultValue(0, 1, None, 0, 0, 8, 8, blender=each) for each in versions])
    assert ('Requires: "blender.4.2"' in capsys.readouterr().out) is expected


@pytest.mark.parametrize(
    ("version", "name"), [((4, 1, 1), ""), ((4, 2, 0), "_NEXT"), ((4, 5, 3), "_NEXT"), ((5, 0, 0), "")]
)
def test_eevee_name_depends_on_version(monkeypatch, version, name):
    """Never run in those versions."""
    monkeypatch.setitem(sys.modules, "bpy", SimpleNamespace(app=SimpleNamespace(version=version)))
    monkeypatch.setitem(sys.modules, "gpu", SimpleNamespace())
    engines = runpy.run_path(str(Path(blenders.__file__).parent / "inside" / "engines.py"))
    assert engines["local_engine_name"]("BLENDER_EEVEE") == f"BLENDER_EEVEE{name}"
