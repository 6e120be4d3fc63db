"""The controller Files: reads, writes, finds and hashes files, only inside the allowed folders."""

import contextlib
import hashlib
import os
import stat
import sys
from pathlib import Path

import pytest
from activity_runner import ActivityRunner

from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.files.overwrite_protection import FileStore
from meshwit.plugins import files
from meshwit.plugins.context import Context
from meshwit.plugins.file_access import patterns
from meshwit.plugins.files import Files, media_type_of
from meshwit.plugins.text import Text

links = pytest.mark.skipif(sys.platform == "win32", reason="links need rights there")


@pytest.fixture
def runner(tmp_path: Path) -> ActivityRunner:
    made = ActivityRunner(tmp_path, Files())
    for name in ("b.txt", "a.txt", ".hidden", "photos/cat.JPG", "photos/2024/dog.jpg", "photos/2024/x/owl.jpg"):
        path = made.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(name.encode())
    (tmp_path / "secret.txt").write_text("secret")
    return made


# --- finding -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pattern", "found"),
    [
        ("*.txt", ["a.txt", "b.txt"]),
        ("?.txt", ["a.txt", "b.txt"]),
        ("[b-z].txt", ["b.txt"]),
        ("./a.txt", ["a.txt"]),
        ("*", ["a.txt", "b.txt"]),
        (".*", [".hidden"]),
        ("photos/*", ["photos/cat.JPG"]),
        ("**/*.jpg", ["photos/2024/dog.jpg", "photos/2024/x/owl.jpg"]),
        ("photos/**", ["photos/2024/dog.jpg", "photos/2024/x/owl.jpg", "photos/cat.JPG"]),
        ("**/**/2024/**/**/*.jpg", ["photos/2024/dog.jpg", "photos/2024/x/owl.jpg"]),
        ("**/*.txt", ["a.txt", "b.txt"]),
        ("*/*/*", ["photos/2024/dog.jpg"]),
        ("nothing/*", []),
        ("{a,b,c}.txt", ["a.txt", "b.txt"]),
        ("{photos/2024/d*,photos/*}.{jpg,JPG}", ["photos/2024/dog.jpg", "photos/cat.JPG"]),
        ("**/*.{jpg,J{P,Q}G}", ["photos/2024/dog.jpg", "photos/2024/x/owl.jpg", "photos/cat.JPG"]),
    ],
)
def test_patterns_find_files_in_order(runner: ActivityRunner, pattern: str, found: list[str]) -> None:
    assert runner("Files.Glob", pattern) == found


def test_a_pattern_without_files_says_so(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    assert runner("Files.Glob", "*.nothing") == []
    assert capsys.readouterr().out == f'no file matches "*.nothing" in {runner.root}\n'


def test_surprising_paths_warn(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    runner("Files.Glob", "photos/**/*.jpg")
    assert "leaves out 1 that differ in upper and lower case, such as cat.JPG" in capsys.readouterr().out
    for number in (1, 2, 10):
        (runner.root / f"s{number}.png").touch()
    assert runner("Files.Glob", "*.png") == ["s1.png", "s10.png", "s2.png"]
    runner("Files.Glob", "*.txt")
    assert not capsys.readouterr().out


def test_a_home_folder_in_a_pattern_is_an_error(runner: ActivityRunner) -> None:
    with pytest.raises(ValueError, match="`~` is not expanded here, write the path relative to"):
        runner("Files.Glob", "~/photos/*")


def test_too_many_choices_in_a_pattern_are_an_error(runner: ActivityRunner) -> None:
    with pytest.raises(ValueError, match="more than 1000 choices"):
        runner("Files.Glob", "{a,b}" * 20)


def test_absolute_pattern_in_any_allowed_folder(tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second [2]"
    for file in (first / "a" / "1.txt", second / "b" / "2.txt", tmp_path / "private" / "3.txt"):
        file.parent.mkdir(parents=True)
        file.touch()
    context = Context(BlobStore(tmp_path / "blobs"), [first, second], tmp_path)
    for folder in (first, second):
        expected = [file.as_posix() for file in folder.glob("*/*.txt")]
        assert Files().Glob(context, f"{folder.as_posix()}/**/*.txt") == expected
    with pytest.raises(PermissionError, match="outside"):
        Files().Glob(context, f"{tmp_path.as_posix()}/*/*.txt")
    with pytest.raises(ValueError, match="must be relative"):
        Files().Glob(context, f"{first.as_posix()}/../private/*")


@pytest.mark.parametrize("pattern", ["", "../*", "photos/../../*", "./"])
def test_patterns_stay_below_the_first_folder(runner: ActivityRunner, pattern: str) -> None:
    with pytest.raises(ValueError, match="must be relative"):
        runner("Files.Glob", pattern)


def test_too_many_files_are_refused(runner: ActivityRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(patterns, "FOUND_MAX", 1)
    with pytest.raises(ValueError, match="matches more than 1 files"):
        runner("Files.Glob", "*")
    monkeypatch.setattr(patterns, "LOOKED_AT_MAX", 3)
    with pytest.raises(ValueError, match="examines more than 3 names"):
        runner("Files.Glob", "**/nothing")


@links
def test_links_cannot_escape(runner: ActivityRunner, tmp_path: Path) -> None:
    (runner.root / "out").symlink_to(tmp_path)
    (runner.root / "out.txt").symlink_to(tmp_path / "secret.txt")
    (runner.root / "in").symlink_to(runner.root / "photos")
    (runner.root / "loop").symlink_to(runner.root / "loop")
    (runner.root / "photos" / "up").symlink_to(runner.root)
    assert runner("Files.Glob", "*.txt") == ["a.txt", "b.txt"]
    assert runner("Files.Glob", "out/*") == []
    assert runner("Files.Glob", "in/*") == ["in/cat.JPG"]
    assert len(runner("Files.Glob", "**/*.jpg")) == 2
    for path in ("out/secret.txt", "out.txt"):
        for name in ("Files.Read", "Files.ReadText", "Files.Hash", "Files.Size", "Files.Exists"):
            with pytest.raises(PermissionError, match="outside the folders"):
                runner(name, path)
        with pytest.raises(PermissionError, match="outside the folders"):
            runner("Files.WriteText", path, "overwritten")
    assert (tmp_path / "secret.txt").read_text() == "secret"
    with pytest.raises((ValueError, OSError)):
        runner("Files.Read", "loop")


@links
@pytest.mark.parametrize("path", ["loop/../out.txt", "loop/x/../../out.txt", "none/../loop/../out.txt"])
def test_attack_escape_behind_link_loop(runner: ActivityRunner, tmp_path: Path, path: str) -> None:
    """Python follows no links after a circle of them, so the path looks as if it stayed inside."""
    (runner.root / "loop").symlink_to(runner.root / "loop")
    (runner.root / "out.txt").symlink_to(tmp_path / "secret.txt")
    with pytest.raises((PermissionError, ValueError)):
        runner("Files.ReadText", path)
    with pytest.raises((PermissionError, ValueError)):
        runner("Files.WriteText", path, "overwritten")
    assert (tmp_path / "secret.txt").read_text() == "secret"


# --- reading -----------------------------------------------------------------------------------------------------


def test_reading(runner: ActivityRunner) -> None:
    blob = runner("Files.Read", "photos/cat.JPG")
    assert blob.read() == b"photos/cat.JPG"
    assert blob.media_type == "image/jpeg"
    assert runner("Files.Read", str(runner.root / "a.txt")).media_type == "text/plain"
    assert runner("Files.ReadText", "a.txt") == "a.txt"
    assert runner("Files.Size", "photos/cat.JPG") == 14
    assert runner("Files.Exists", "photos") is True
    assert runner("Files.Exists", "photos/none") is False


def test_other_encodings(runner: ActivityRunner) -> None:
    (runner.root / "latin.txt").write_bytes("État".encode("latin-1"))
    (runner.root / "mark.txt").write_bytes("\ufeffÉtat".encode())
    assert runner("Files.ReadText", "latin.txt", "latin-1") == "État"
    assert runner("Files.ReadText", "mark.txt") == "État"
    with pytest.raises(ValueError, match=r"latin\.txt is not utf-8 text: .* position 0"):
        runner("Files.ReadText", "latin.txt")


def test_unreadable_files(runner: ActivityRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(FileNotFoundError, match=r'there is no file "c\.txt"'):
        runner("Files.Read", "c.txt")
    with pytest.raises(ValueError, match="is a folder, not a file"):
        runner("Files.Read", "photos")
    for path, reason in (("", "empty"), ("a\0b", "NUL")):
        with pytest.raises(ValueError, match=reason):
            runner("Files.Read", path)
    monkeypatch.setattr(files, "TEXT_BYTES_MAX", 4)
    with pytest.raises(ValueError, match=r"a\.txt has 5 B, more than a String holds: use Files\.Read"):
        runner("Files.ReadText", "a.txt")


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="no pipes with names there")
def test_a_pipe_is_not_waited_for(runner: ActivityRunner) -> None:
    os.mkfifo(runner.root / "pipe")
    with pytest.raises(ValueError, match="is a device, not a file"):
        runner("Files.Read", "pipe")


@pytest.mark.parametrize("path", ["../secret.txt", "/etc/passwd", "photos/../../secret.txt", "/"])
def test_other_folders_are_refused(runner: ActivityRunner, path: str) -> None:
    for name in ("Files.Read", "Files.ReadText", "Files.Exists", "Files.Hash"):
        with pytest.raises(PermissionError, match="outside the folders that this device allows"):
            runner(name, path)


def test_no_allowed_folder_gives_hint(runner: ActivityRunner, tmp_path: Path) -> None:
    with pytest.raises(PermissionError, match="--root FOLDER"):
        Files().Glob(Context(runner.blobs, [], tmp_path), "*")


def test_hashes(runner: ActivityRunner) -> None:
    assert runner("Files.Hash", "a.txt") == hashlib.sha256(b"a.txt").hexdigest()
    assert runner("Files.Hash", "a.txt", "md5") == hashlib.md5(b"a.txt").hexdigest()
    for algorithm in files.HASHES:
        assert len(runner("Files.Hash", "a.txt", algorithm)) >= 32
    with pytest.raises(ValueError, match='no hash "crc32" here: choose from sha256'):
        runner("Files.Hash", "a.txt", "crc32")


# --- writing -----------------------------------------------------------------------------------------------------


def test_write_creates_folders_and_returns_path(runner: ActivityRunner) -> None:
    path = runner("Files.WriteText", "new/folder/words.txt", "État\n")
    assert path == "new/folder/words.txt"
    assert (runner.root / path).read_bytes() == "État\n".encode()
    blob = runner.blobs.put(b"\x00\x01" * 100_000, "image/png")
    assert runner("Files.Write", str(runner.root / "out.png"), blob) == "out.png"
    assert runner("Files.Read", "out.png") == blob
    assert runner("Files.WriteText", "latin.txt", "é", encoding="latin-1") == "latin.txt"
    assert (runner.root / "latin.txt").read_bytes() == b"\xe9"


def test_wrong_image_extension_warns(runner: ActivityRunner, capsys) -> None:
    blob = runner.blobs.put(b"pixels", "image/png")
    runner("Files.Write", "a.png", blob)
    runner("Files.Write", "a.bin", blob)
    assert not capsys.readouterr().out
    runner("Files.Write", "a.jpg", blob)
    assert '"a.jpg" holds image/png' in capsys.readouterr().out


def test_a_second_folder_is_named_in_full(runner: ActivityRunner, tmp_path: Path) -> None:
    second = tmp_path / "second"
    second.mkdir()
    context = Context(runner.blobs, [runner.root, second], tmp_path / "scratch")
    path = Files().WriteText(context, str(second / "x.txt"), "x")
    assert path == (second / "x.txt").as_posix()
    assert Files().ReadText(context, path) == "x"


def test_replace_is_atomic(runner: ActivityRunner) -> None:
    target = runner.root / "a.txt"
    target.chmod(0o640)
    runner("Files.WriteText", "a.txt", "new")
    assert target.read_text() == "new"
    if sys.platform != "win32":
        assert stat.S_IMODE(target.stat().st_mode) == 0o640
    gone = runner.blobs.put(b"gone")
    gone.path.unlink()
    with pytest.raises(FileNotFoundError, match="not on this device"):
        runner("Files.Write", "a.txt", gone)
    with pytest.raises(ValueError, match="cannot be written in ascii"):
        runner("Files.WriteText", "a.txt", "é", encoding="ascii")
    assert target.read_text() == "new"


def test_a_write_that_fails_leaves_nothing(runner: ActivityRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    before = sorted(runner.root.rglob("*"))
    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space left"):
        runner("Files.WriteText", "b.txt", "new")
    assert (runner.root / "b.txt").read_text() == "b.txt"
    assert sorted(runner.root.rglob("*")) == before


def test_unwritable_paths(runner: ActivityRunner) -> None:
    for path in ("photos", "new/", "."):
        with pytest.raises(ValueError, match="is a folder"):
            runner("Files.WriteText", path, "x")
    with pytest.raises(PermissionError, match="outside"):
        runner("Files.WriteText", "../new.txt", "x")
    with pytest.raises(OSError, match=r"a\.txt"):
        runner("Files.WriteText", "a.txt/below", "x")
    with pytest.raises(ValueError, match="is not a text encoding"):
        runner("Files.WriteText", "x.txt", "x", "klingon")


# --- names -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("path", "name"), [("photos/cat.jpg", "cat.jpg"), ("a", "a"), ("a/b/", "b"), (r"c:\x\y.txt", "y.txt"), ("", "")]
)
def test_names(runner: ActivityRunner, path: str, name: str) -> None:
    assert runner("Files.Name", path) == name


@pytest.mark.parametrize(
    ("name", "media_type"),
    [
        ("a.png", "image/png"),
        ("a.JPEG", "image/jpeg"),
        ("a.mp4", "video/mp4"),
        ("a.blend", "application/x-blender"),
        ("a.npy", "application/x-numpy"),
        ("a.md", "text/markdown"),
        ("a.tar.gz", "application/gzip"),
        ("a.unknown", "application/octet-stream"),
        ("README", "application/octet-stream"),
    ],
)
def test_media_types(name: str, media_type: str) -> None:
    assert media_type_of(name) == media_type


@pytest.mark.parametrize(
    ("media_type", "suffix"),
    [
        ("text/csv", ".csv"),
        ("text/csv; charset=utf-8", ".csv"),
        ("IMAGE/PNG", ".png"),
        ("image/x-exr", ".exr"),
        ("application/pdf", ".pdf"),
        ("application/octet-stream", ".bin"),
        ("a/b", ".bin"),
        ("", ".bin"),
    ],
)
def test_a_media_type_has_its_usual_extension(media_type: str, suffix: str) -> None:
    assert Blob("0" * 64, 0, media_type).suffix == suffix


def test_paths_resolve_on_leader(runner: ActivityRunner) -> None:
    for name, activity in runner.offer.activities.items():
        if name.startswith("Files.") and name not in ("Files.Name", "Files.Stem"):
            assert activity.local
            assert "context" not in [one.name for one in activity.forms[0].parameters]
            assert activity.volatile or activity.effect


@links
def test_dangling_and_undecodable_names_are_skipped(runner: ActivityRunner) -> None:
    (runner.root / "loop").symlink_to(runner.root / "loop")
    with contextlib.suppress(OSError):  # some file systems accept only Unicode
        (runner.root / "c\udcff.txt").touch()

    assert runner("Files.Glob", "**/*.txt") == ["a.txt", "b.txt"]
    assert runner("Files.Glob", "*/*.JPG") == ["photos/cat.JPG"]


def test_a_path_through_a_file_is_refused(runner: ActivityRunner) -> None:
    with pytest.raises(OSError, match=r'"a.txt/b/c.txt" leads through a file, not a folder'):
        runner("Files.WriteText", "a.txt/b/c.txt", "x")


def test_errors_name_the_file_of_a_blob(runner: ActivityRunner) -> None:
    (runner.root / "menu.txt").write_bytes("café".encode("latin-1"))
    blob = runner("Files.Read", "menu.txt")
    assert blob.label == "menu.txt"
    with pytest.raises(ValueError, match=r"^menu\.txt is not utf-8 text"):
        Text().Decode(blob)
    assert runner.blobs.put(b"no file").label.startswith("<blob ")


def test_earlier_results_among_inputs_warn(runner: ActivityRunner, tmp_path, monkeypatch, capsys) -> None:
    """A script that looks for `**/*.jpg` would take its own results for photos, more with each run."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    store = FileStore()
    store.record_exported(runner.root / "photos" / "cat.JPG")
    assert len(runner("Files.Glob", "**/*.{jpg,JPG}")) == 3
    assert "what an earlier run wrote, photos/cat.JPG" in capsys.readouterr().out
    (runner.root / "photos" / "cat.JPG").write_bytes(b"changed since")
    runner("Files.Glob", "**/*.{jpg,JPG}")
    assert "earlier run" not in capsys.readouterr().out


def test_decomposed_and_bracketed_names_match(runner):
    """A Mac writes the dots of `ä` apart, which looks the same."""
    apart, whole = "Ga\u0308ste 1.jpg", "G\u00e4ste 2.jpg"
    folder = runner.root / "Feier [alt] {2}"
    folder.mkdir()
    for name in (apart, whole):
        (folder / name).write_text(name)
    found = runner("Files.Glob", "Feier [alt] {2}/G\u00e4ste*.jpg")
    assert sorted(found) == sorted(f"{folder.name}/{name}" for name in (apart, whole))
    composed = f"{folder.name}/G\u00e4ste 1.jpg"
    assert runner("Files.Exists", composed) and not runner("Files.Exists", f"{folder.name}/G\u00e4ste 3.jpg")
    assert runner("Files.ReadText", composed) == apart
    runner("Files.Move", composed, "moved.jpg")
    assert (runner.root / "moved.jpg").read_text() == apart


@links
def test_links_that_a_pattern_leaves_out_are_named(
    runner: ActivityRunner, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (runner.root / "day2").symlink_to(runner.root / "photos")
    (runner.root / "out.txt").symlink_to(tmp_path / "secret.txt")
    assert runner("Files.Glob", "**/*.txt") == ["a.txt", "b.txt"]
    assert capsys.readouterr().out.splitlines() == [
        '"**/*.txt" leaves out out.txt: it links to a place outside of the allowed folders',
        '"**/*.txt" leaves out day2: `**` follows no links to folders',
    ]


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have no such names")
def test_files_that_no_pattern_lists_are_named(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    for name in (b".own.JPG", b"._cat.JPG", b"M\xfcller.JPG"):
        (runner.root / "photos" / os.fsdecode(name)).write_bytes(b"")
    assert runner("Files.Glob", "photos/*.JPG") == ["photos/cat.JPG"]
    assert sorted(line.split(": ")[0] for line in capsys.readouterr().out.splitlines()) == [
        '"photos/*.JPG" leaves out photos/.own.JPG',
        '"photos/*.JPG" leaves out photos/M\\xfcller.JPG',
    ]


def test_copy_without_extension_warns(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    runner("Files.Copy", "a.txt", "out/2016-05-01")
    assert '"out/2016-05-01/" would be a folder' in capsys.readouterr().out


def test_ambiguous_brackets_warn(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    for name in ("Flat 1", "Flat [1]"):
        (runner.root / name).mkdir()
        (runner.root / name / "a.jpg").touch()
    assert runner("Files.Glob", "Flat [[]1]/*.jpg") == ["Flat [1]/a.jpg"] and not capsys.readouterr().out
    assert len(runner("Files.Glob", "Flat [1]/*.jpg")) == 2 and "as it is written" in capsys.readouterr().out


def test_match_all_warns_about_hidden_folders(runner, capsys):
    for name in ("d/a.jpg", "d/.edits/a.jpg"):
        runner("Files.WriteText", name, "")
    assert runner("Files.Glob", "d/**/*") == ["d/a.jpg"]
    assert "leaves out d/.edits: a name that begins with a dot" in capsys.readouterr().out
    assert runner("Files.Glob", "**.jpg") == [] and '"**/*.jpg" looks into all folders' in capsys.readouterr().out


@pytest.mark.parametrize("activity", ["Files.Copy", "Files.Move"])
def test_abandoned_sidecar_warns(runner: ActivityRunner, capsys, activity: str) -> None:
    (runner.root / "photos/cat.xmp").write_text("five stars")
    runner(activity, "photos/cat.JPG", "picked/tom.jpg")
    assert '"cat.xmp" has the ratings and edits of "photos/cat.JPG"' in capsys.readouterr().out
    runner(activity, "photos/cat.xmp", "picked/tom.xmp")
    runner(activity, "photos/2024/dog.jpg", "picked/")
    assert not capsys.readouterr().out


@pytest.mark.parametrize(("pattern", "missing"), [("{a,b}/x/*", "b/x"), ("{a/x,c/d}/*", "c/d"), ("a/x/*.{txt,md}", "")])
def test_missing_folder_in_alternatives_warns(runner, capsys, pattern, missing):
    runner("Files.WriteText", "a/x/1.txt", "")
    assert runner("Files.Glob", pattern) == ["a/x/1.txt"]
    assert capsys.readouterr().out == (missing and f'"{pattern}" names the folder {missing}, which does not exist\n')
