"""An activity that reads one file sees the same name on every device."""

import pytest

import meshwit
from meshwit.plugins import Context, Controller, String, activity
from meshwit.plugins.registry import Registry
from meshwit.plugins.special import Special
from meshwit.plugins.variables import Variables
from meshwit.testing import context_in
from tests.portability import needs_posix


class Samples(Controller):
    @activity(local=True, reads="path")
    def Read(self, context: Context, path: String) -> String:
        file = context.inside_roots(path)
        return f"{file.name}: {file.read_text()}"


def receive(folder, files):
    context = context_in(folder)
    context.sent_files = files
    return context


@pytest.mark.parametrize("name", ["1.txt", ".hidden", "Größe 1.tar.gz", "sample-" + "x" * 70 + ".txt"])
@pytest.mark.parametrize("parent", ["", "raw/", "..\\raw\\"])
def test_copy_keeps_its_name(tmp_path, parent, name):
    assert Samples().Read(receive(tmp_path, {parent + name: b"ACGT"}), parent + name) == f"{name}: ACGT"


@needs_posix("colons in names")
def test_copy_keeps_characters_that_only_windows_refuses(tmp_path):
    assert receive(tmp_path, {"12:30?.txt": b""}).inside_roots("12:30?.txt").name == "12:30?.txt"


def test_copies_of_one_name_stay_apart(tmp_path):
    context = receive(tmp_path, {"a/reads.fq": b"a", "b/reads.fq": b"b"})
    assert [file.read_bytes() for file in list(map(context.inside_roots, context.sent_files))] == [b"a", b"b"]


@pytest.mark.parametrize("path", ["x" * 300 + ".txt", "a/..", "a/"])
def test_name_that_cannot_be_stored_is_replaced_with_a_warning(tmp_path, capsys, path):
    context = receive(tmp_path, {path: b"ACGT"})
    file = context.inside_roots(path)
    assert file.read_bytes() == b"ACGT" and file.resolve().is_relative_to(context.scratch.resolve())
    assert file.name in "".join(capsys.readouterr())


@pytest.mark.processes
@needs_posix("symbolic links")
def test_link_keeps_its_name_on_the_leader(tmp_path):
    (tmp_path / "4f2a").write_text("ACGT")
    (tmp_path / "liver.fq").symlink_to("4f2a")
    with meshwit.Session(
        workers=1, roots=[tmp_path], registry=Registry([Variables(), Special(), Samples()])
    ) as session:
        assert session.run('Job:Main() { Return(Samples.Read("liver.fq")); }').returned == ["liver.fq: ACGT"]
