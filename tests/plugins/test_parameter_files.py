"""File parameters take the same names and patterns from the command line, a working folder and an upload."""

import glob

import pytest

from meshwit.cli.parameters import read_parameters
from meshwit.client.jobs.compiling import installed_registry
from meshwit.lang.compiled_script import JobParameter
from meshwit.lang.parameter_parsing import parse_parameter
from meshwit.plugins.file_access.parameter_files import LocalFiles, UploadedFiles

NAMES = ("a.txt", "b.txt", "[c].txt", "c.txt", "photos/2.txt", "photos/.hidden.txt", "photos/rejected/x.txt")


@pytest.fixture
def folder(tmp_path):
    for name in NAMES:
        (file := tmp_path / "project" / name).parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    (tmp_path / "outside.txt").touch()
    return tmp_path / "project"


def parse(text, files, kind="BlobCollection"):
    return parse_parameter([[text]], installed_registry().offer.types[kind], files)


@pytest.mark.parametrize("pattern", ["photos/*.txt", "*.txt", "**/*.txt", "*/*/?.txt", "[ab].txt"])
def test_patterns_match_as_in_pythons_glob(folder, monkeypatch, pattern):
    expected = sorted(folder / name for name in glob.glob(pattern, root_dir=folder, recursive=True))
    assert parse(pattern, UploadedFiles(folder)) == parse(pattern, LocalFiles(folder)) == expected
    assert parse(str(folder / pattern), LocalFiles(None)) == expected
    monkeypatch.chdir(folder)
    parameter = JobParameter(name="files", type="BlobCollection", optional=False, default=None)
    found = read_parameters(["--files", pattern], [parameter], installed_registry().offer.types)["files"]
    assert [each.absolute() for each in found] == expected


@pytest.mark.parametrize("finder", [LocalFiles, UploadedFiles])
def test_a_name_precedes_a_pattern_and_an_array_keeps_its_order(folder, finder):
    found = parse('["[c].txt", "photos/*.txt", "a.txt"]', finder(folder))
    assert found == [folder / name for name in ("[c].txt", "photos/2.txt", "a.txt")]
    with pytest.raises(ValueError, match=r"takes one file, but .* matches 2"):
        parse("{a,b}.txt", finder(folder), "Blob")


def test_a_relative_name_needs_a_working_folder(folder, monkeypatch):
    monkeypatch.chdir(folder)
    with pytest.raises(ValueError, match="no working folder"):
        parse("a.txt", LocalFiles(None))


def test_names_outside_an_upload_match_nothing(folder):
    for name in ("../outside.txt", "../*.txt", str(folder.parent / "outside.txt"), str(folder.parent / "*.txt"), "\0"):
        with pytest.raises(ValueError, match="none of the uploaded files"):
            parse(name, UploadedFiles(folder))
