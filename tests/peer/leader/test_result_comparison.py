"""When a lender's result counts as equal to a member's."""

import gzip
import io
import math
import shutil
import subprocess
import zipfile

import numpy as np
import pytest

from meshwit.codec import Codec, CodecError, ColumnTable, ColumnValues
from meshwit.files.blob_store import BlobStore
from meshwit.peer.leader.verification import content_comparison
from meshwit.peer.leader.verification.loans import Batch, Check
from meshwit.peer.leader.verification.value_comparison import RunComparison, ValueComparison
from meshwit.programs.messages import RunReply, pack
from meshwit.workspace.entries import EntryKind, PathEntry, stored_content

VALUES, RUNS = ValueComparison(Codec()), RunComparison(Codec())


def difference(comparison, own, other):
    return next(iter(comparison.differences(own, other).values()), "")


@pytest.mark.parametrize(
    ("own", "close", "wrong"),
    [
        (0.3, 0.1 + 0.2, 0.30001),
        (10**15, 10**15, 10**15 + 1),
        (1, 1, True),
        ({"a": [math.nan]}, {"a": [math.nan]}, {"a": [0.0]}),
        ([1, 2], [1, 2], [1, 2, 3]),
        (np.float32([1, 2, 1e9]), np.float32([1.00001, 2, 1e9]), np.float32([1.1, 2, 1e9])),
        ("Cd = 0.30000000004 in 10000000", "Cd = 0.3 in 10000000", "Cd = 0.3 in 10000001"),
    ],
)
def test_only_floating_point_numbers_have_a_tolerance(own, close, wrong):
    assert not difference(VALUES, own, close)
    assert difference(VALUES, own, wrong)


def test_the_time_in_a_gzip_file_is_ignored():
    assert not difference(VALUES, gzip.compress(b"a", mtime=1), gzip.compress(b"a", mtime=2))
    assert difference(VALUES, gzip.compress(b"a", mtime=1), gzip.compress(b"b", mtime=1))


def png(pixels, _file):
    pytest.importorskip("PIL.Image").fromarray((255 * pixels).astype(np.uint8)).save(data := io.BytesIO(), "PNG")
    return data.getvalue()


def exr(pixels, file):
    channels = {f"layer.{name}": np.float32(pixels[..., at]) for at, name in enumerate("RGB")}
    pytest.importorskip("OpenEXR").File({}, channels).write(str(file))
    return file.read_bytes()


def archive(pixels, file):
    with zipfile.ZipFile(file, "w") as opened:
        opened.writestr("0", png(pixels, file))
    return file.read_bytes()


@pytest.mark.parametrize("encode", [png, exr, archive])
def test_images_may_differ_by_noise_but_not_by_a_mark(encode, tmp_path):
    rng, file = np.random.default_rng(1), tmp_path / "image"
    pixels = rng.uniform(0.2, 0.6, (90, 160, 3))
    marked, own = pixels.copy(), encode(pixels, file)
    marked[40:44, 40:44] = 1
    assert not difference(VALUES, own, encode(pixels + rng.normal(0, 0.005, pixels.shape), file))
    for other in (marked, pixels + 0.02, pixels[:-1]):
        assert difference(VALUES, own, encode(other, file))
    assert difference(VALUES, own, own[:200])


def run(path=b"1.txt", content=b"a", kind=EntryKind.FILE, mode=0o644, **fields):
    return pack(RunReply(changes={path: PathEntry(kind, content, mode)}, **fields), [], None)


def test_runs_are_compared_by_their_output_and_files():
    assert not difference(RUNS, run(), run(seconds=3, device="other", stderr=b"24 fps"))
    assert all(difference(RUNS, run(), each) for each in (run(content=b"b"), run(b"2.txt"), run(stdout=b"x")))


def test_a_lender_is_judged_only_by_what_it_can_return():
    paths = b"1.txt", b"/home/u/.cache/tool/1", b"/home/u/.tool.log", b".pytest_cache/v", b".c/CACHEDIR.TAG"
    own = pack(RunReply(changes=dict.fromkeys(paths, PathEntry(EntryKind.FILE, b"a", 0o644))), [], None)
    assert not difference(RUNS, own, run()) and RUNS.shape(own) == RUNS.shape(run())


def test_a_new_log_matches_the_same_appended_lines():
    appended = run(kind=EntryKind.APPENDED)
    assert not difference(RUNS, appended, run()) and RUNS.shape(appended) == RUNS.shape(run())
    assert "'b' instead of 'a'" in difference(RUNS, appended, run(content=b"b"))
    assert "an addition instead of a whole file" in difference(RUNS, run(), appended)


def test_an_unusual_change_has_another_shape():
    assert RUNS.shape(run()) == RUNS.shape(run(b"2.txt", b"b"))
    paths = b".a.txt", b"../1.txt", b"/1.txt", b"conftest.py", b"in.csv/1.txt"
    for other in (
        *map(run, paths),
        run(mode=0o755),
        run(mode=0o066),
        (None, None, [run()]),
        run(kind=EntryKind.LINK),
        run(kind=EntryKind.ABSENT),
    ):
        assert RUNS.shape(other) != RUNS.shape(run())


def test_failed_or_incomplete_run_is_not_a_result(tmp_path):
    nested = b"\x81\xa1z" + b"\x91" * 200_000 + b"\0", []
    secret = stored_content(BlobStore(tmp_path).put(b"of another job"))
    assert {
        RUNS.shape(result) for result in (run(exit_code=1), run(content=secret), run(stderr=secret), 3, (1, 2), nested)
    } == {None}


def test_bounded_decoding_refuses_amplification():
    codec, data = Codec(), bytes(1 << 17)
    header, buffers = codec.encode(data)
    assert codec.decode(header, buffers, bounded=True) == data
    for encoded in (b"\x92" + 2 * header, buffers), codec.encode(ColumnTable({"a": ColumnValues(["x", "y"])})):
        assert len(codec.decode(*encoded)) == 2
        with pytest.raises(CodecError):
            codec.decode(*encoded, bounded=True)


def test_a_difference_says_where_it_is():
    own, other = (run(stdout=b"." * 1000 + host) for host in (b"north\n", b"\x1b[2J"))
    assert difference(RUNS, own, other) == f"in stdout, '{'.' * 24}\\x1b[2J' instead of '{'.' * 24}north\\n'"
    assert difference(RUNS, run(b"a.txt"), run(b"b.txt")) == "'a.txt' is missing"
    assert difference(RUNS, run(b"a.bin", content=b"\0"), run(b"a.bin")) == "in 'a.bin', the content differs"
    assert difference(VALUES, [{"drag": 1.5}], [{"drag": 2.0}]) == "in 'drag', 2.0 instead of 1.5"
    assert difference(VALUES, [1, 2], [1]) == "1 value instead of 2"
    assert difference(VALUES, 1, 10**5000) == "the content differs"


def check(claimed, *at_home):
    """What remains disputed after these runs at home, and whether a file was left to check."""
    runs = [
        pack(
            RunReply(stdout=stdout, changes={path: PathEntry(EntryKind.FILE, data) for path, data in files.items()}),
            [],
            None,
        )
        for stdout, files in (claimed, *at_home)
    ]
    sample = Check(None, Batch(), runs[0])
    for value in runs[1:]:
        sample.add_run("home", value, RUNS)
    return [part.name for part in sample.disputed], sample.is_conclusive(RUNS)


def test_each_file_and_stdout_are_checked_separately():
    home = [(b"took %d ms" % ms, {b"1.out": b"right", b"1.log": b"%d" % ms}) for ms in (503, 498)]
    assert check((b"took 7 ms", {b"1.out": b"right", b"1.log": b"7"}), *home) == ([], True)
    assert check((b"took 7 ms", {b"1.out": b"wrong", b"1.log": b"7"}), *home) == (["'1.out'"], True)
    assert check((b"took 7 ms", {b"1.out": b"right", b"1.log": b"7", b"2.log": b""}), *home) == (["'2.log'"], True)


def test_message_or_empty_file_verifies_no_random_file():
    runs = [(b"done", {b"1.out": b"%d" % seed, b"1.ok": b""}) for seed in range(3)]
    assert check(*runs) == ([], False)


def test_varying_file_name_is_tolerated():
    runs = [(b"", {b"1.out": b"right", b"run-%d.log" % pid: b"ok"}) for pid in range(3)]
    assert check(*runs) == ([], True)


@pytest.mark.processes
@pytest.mark.parametrize(("extension", "pixels_max"), [("mp4", 1 << 27), ("mkv", 1 << 20)])
def test_video_tolerates_only_thread_count_changes(extension, pixels_max, tmp_path, monkeypatch):
    pytest.importorskip("av")
    ffmpeg = shutil.which("ffmpeg") or pytest.skip("needs ffmpeg")
    monkeypatch.setattr(content_comparison, "VIDEO_PIXELS_MAX", pixels_max)

    def encode(*options, pitch=440):
        sources = ["-f", "lavfi", "-i", "testsrc2=s=320x180,noise=alls=20:allf=t", "-f", "lavfi", "-i", f"sine={pitch}"]
        output = ["-t", "1", "-g", "10", "-preset", "veryfast", "-crf", "28", "-threads", "1", *options]
        subprocess.run(
            [ffmpeg, "-v", "error", "-y", *sources, *output, file := tmp_path / f"a.{extension}"], check=True
        )
        return file.read_bytes()

    own, threaded = encode(), encode("-threads", "6")
    assert own != threaded and not difference(VALUES, own, threaded)
    for other in (
        encode("-crf", "34"),
        encode("-vf", "drawbox=w=24:h=24:t=fill:c=white"),
        encode(pitch=441),
        own[:-900],
    ):
        assert difference(VALUES, own, other)
