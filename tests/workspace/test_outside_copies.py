"""Without a view, the paths that a command names reach a worker however they are spelled. `sh` gives the results."""

import io
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from meshwit.programs import execution
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.copies.path_traces import TypedPaths
from meshwit.workspace.folder_listing import Audience
from tests.selection import NOT_APPLICABLE
from tests.workspace.both_ends import PYTHON, BothEnds

pytestmark = pytest.mark.processes

needs_shell = pytest.mark.skipif(sys.platform != "linux" or not shutil.which("bash"), reason="needs GNU tools")
needs_cp = pytest.mark.skipif(not shutil.which("cp"), reason="needs cp")
SECRET = b"the private key"
FILES = {
    "work/in.txt": b"inside\n",
    "work/sub/deep.txt": b"deep\n",
    "out/old.txt": b"an earlier result\n",
    "log.txt": b"first line\n",
    "data/a.txt": b"alpha\n",
    "data/b.txt": b"beta\n",
    "data/my clip.txt": b"with a space\n",
    "data/map.shp": b"shapes\n",
    "data/map.dbf": b"table\n",
    "data/index.1": b"one\n",
    "data/index.2": b"two\n",
    "data/tree/x/leaf.txt": b"leaf\n",
    "data/tree/.env": SECRET,
    "home/notes.txt": b"notes\n",
    "home/cut.sh": b'wc -l "$1" | cut -d/ -f3\n',
    "home/.secrets/token": SECRET,
    "home/.ssh/id": SECRET,
    "home/.AWS/credentials": SECRET,
    "home/Library/Keychains/login": SECRET,
}


class Disk:
    """The caller's files below `top`, which the worker does not have."""

    def __init__(self, base, monkeypatch):
        self.ends = BothEnds(base)
        self.ends.is_supervised = True
        self.top, self.ends.hidden = self.ends.folder.parent, [self.ends.folder.parent]
        for name in ("HOME", "USERPROFILE"):
            monkeypatch.setenv(name, str(self.top / "home"))
        for name in ("XDG_STATE_HOME", "XDG_CACHE_HOME", "MESHWIT_HOME"):
            monkeypatch.setenv(name, str(base / name))
        monkeypatch.setenv("DATA", str(self.top / "data"))
        monkeypatch.setenv("BASH_FUNC_show%%", f"() {{ cat {self.top}/data/a.txt\n}}")
        monkeypatch.setenv("PATH", f"{PYTHON.parent}{os.pathsep}{os.environ['PATH']}")

    def build(self):
        shutil.rmtree(self.top)
        self.ends.write({f"../{name}": content for name, content in FILES.items()})
        if os.name == "posix":
            (self.top / "work/linked").symlink_to(self.top / "data")
            (self.top / "alias").symlink_to("work")
            (self.top / "key").symlink_to("home/.ssh/id")
            (self.top / "work/paths.txt").write_text(f"{self.top}/data/a.txt\n")
            (script := self.top / "home/step.sh").write_text(f'#!/bin/sh\ncat "$1" {self.top}/data/b.txt ~/notes.txt\n')
            script.chmod(0o755)
            (script := self.top / "work/wc").write_text("#!/usr/bin/env perl\nprint length $ARGV[0]")
            script.chmod(0o755)
        return self.describe()

    def describe(self):
        paths = (Path(parent, name) for parent, folders, files in os.walk(self.top) for name in folders + files)
        return {path: path.readlink() if path.is_symlink() else path.is_dir() or path.read_bytes() for path in paths}

    def compare(self, command, plain, *, is_home=False, is_undone=True):
        """Check that meshwit and a `plain` process have the same effects. Returns where the attempts have run."""
        self.build()
        printed = subprocess.run(plain, cwd=self.ends.folder, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL)
        expected, before = self.describe(), self.build()
        reply = self.ends.run_command(command, is_home=is_home).reply
        assert (reply.status, reply.stdout) == (printed.returncode, printed.stdout)
        assert self.describe() == expected
        if is_undone:
            for journal, _ in undo.list_jobs():
                assert not undo_job([journal]).missing
            assert self.describe() == before
        return self.ends.places

    def compare_with_shell(self, line, **options):
        command = line.replace("TOP", str(self.top))
        return self.compare(command, ["bash", "-c", command], **options)

    def read_sent(self):
        """All contents in the requests for other devices."""
        for run in (run for run in self.ends.requests if not run.is_pinned):
            yield run.packed[0]
            yield from (blob.path.read_bytes() for blob in run.packed[1])


@pytest.fixture
def disk(tmp_path, monkeypatch):
    yield Disk(tmp_path, monkeypatch)
    execution._workspace.discard()


PACK = (
    "import sys, zipfile as z; open(sys.argv[1]).read(); "
    'a = z.ZipFile("a.zip", "w"); a.writestr(z.ZipInfo("n"), sys.argv[1] * 9, z.ZIP_DEFLATED); a.close()'
)
TRAVELLING = [
    "sha256sum TOP/work/in.txt TOP/data/a.txt",
    "cp TOP/work/in.txt TOP/work/sub/new.txt",
    "tr a-z A-Z < in.txt > ../out/old.txt",
    "cp in.txt ../beside.txt",
    "cat ../work/in.txt",
    "cat 'TOP/data/my clip.txt' TOP/data/my\\ clip.txt \"TOP\"/data/a.txt",
    "mkdir -p TOP/new/deeper && cp in.txt TOP/new/deeper/",
    "cat in.txt >> ../log.txt",
    "cat in.txt >> TOP/out/new.log",
    'cat ~/notes.txt "$HOME/notes.txt" $DATA/b.txt > "$PWD/joined.txt"',
    "dd status=none if=TOP/data/a.txt of=TOP/out/a.bin",
    "sort -oTOP/out/sorted.txt TOP/data/*.txt",
    "cat TOP/data/index.{1,2}",
    "cp -r TOP/data/tree/x TOP/out",
    "mv TOP/data/a.txt ../out/a.txt",
    "cat linked/a.txt > linked/c.txt",
    "wc -l TOP/alias/in.txt",
    "cd TOP/data && cat a.txt > from_a.txt",
    "split -l 1 paths.txt TOP/out/part_",
    "grep -H alpha TOP/data/a.txt > found.txt",
    "cat paths.txt TOP/data/b.txt",
    "grep -E -c 'alpha|beta' TOP/data/a.txt",
    "cat TOP/data/a.txt TOP/data/a.txt",
    "rm -f TOP/data/absent",
    "echo TOP/data/b.txt && nice -n 5 timeout 60s wc TOP/data/a.txt > TOP/out/n && echo done",
]


@needs_shell
@pytest.mark.parametrize("place", ["worker", "home"])
@pytest.mark.parametrize("line", TRAVELLING)
def test_named_paths_travel_and_are_undone(disk, line, place):
    assert disk.compare_with_shell(line, is_home=place == "home") == [place]


@needs_shell
def test_a_file_beside_a_named_one_follows_when_it_is_missed(disk):
    line = 'f=../data/map.shp; cat "$f" "${f%.shp}.dbf"'
    assert disk.compare_with_shell(line) == ["worker", "worker"]


@needs_shell
@pytest.mark.parametrize("words", ["", "../data/a.txt"])
@pytest.mark.parametrize("name", ["old.txt", "new.txt"])
def test_a_small_folder_that_only_the_program_names_follows_when_it_is_missed(disk, name, words):
    line = f"cat in.txt {words} > $(printf '.%s/out/{name}' .)"
    assert set(disk.compare_with_shell(line)) == {"worker"}


@needs_shell
@pytest.mark.parametrize(
    "line",
    [
        "grep -c TOP/data/a.txt paths.txt; true",
        "timeout 60 grep -c TOP/data/a.txt paths.txt",
        "echo TOP/data/a.txt > name; md5sum name",
        "wc -c <(echo TOP/data/a.txt) > /dev/null",
        "cat -n <<< TOP/data/a.txt",
        "dirname TOP/data/a.txt",
        "perl -pe1 < TOP/data/a.txt",
        "./wc TOP/data/a.txt",
        "~/step.sh TOP/data/a.txt",
        "sh ../home/step.sh in.txt",
        'dir="$(cd "$(dirname sub/deep.txt)" && pwd)"; cat "$dir/deep.txt" in.txt; realpath in.txt',
        "show",
        "for n in a b; do cat TOP/data/$n.txt > TOP/out/$n; done; cat TOP/data/[ab].txt",
        "cat TOP/data/[ab].txt | sort -r |& gzip -n > TOP/out/a.gz",
        "echo 'a|b' \"$(cat TOP/data/a.txt | tr a-z A-Z)\" `cat TOP/data/b.txt | rev` $((1|2)) >| TOP/out/old.txt",
        "sed 's,TOP/data,there,' paths.txt",
        "echo TOP/data/a.txt | cut -d/ -f3; cat TOP/data/a.txt",
        "tar -czf ../a.tgz TOP/data/a.txt 2>&1; tar -tzf ../a.tgz; rm ../a.tgz",
        "grep -qx TOP/data/a.txt paths.txt || cat TOP/data/a.txt >> total.txt",
        "sed s,$PWD/,, <<< $(cat paths.txt) > rest.txt",
        "perl -ne 'print unless index($_, \"TOP/work/gone\") >= 0' paths.txt > rest.txt",
        "perl -e 'print length $ARGV[0]' TOP/work > length.txt",
        'f=TOP/data/a.txt; cat $f; echo "${f#TOP/}"',
        "pwd | wc -c",
        pytest.param("cat" + " TOP/data/a.txt" * 900, id="long"),
        'sed "s,$(pwd)/../,," paths.txt',
        "cat ~/notes.txt; gzip -n < ~/step.sh | md5sum",
        "DATA=sub; cat $DATA/deep.txt",
        "grep -H alpha TOP/data/a.txt | gzip -n > ../out/a.gz",
        "sha256sum TOP/data/a.txt | cut -c60-90",
        "for f in TOP/data/?.txt; do wc -l $f; done | md5sum",
        "sh ~/cut.sh TOP/data/a.txt",
        'echo "`grep -cE \\"gamma|beta\\" TOP/data/a.txt`"',
        'echo "$(case a in a) grep -cE "gamma|beta" TOP/data/a.txt;; esac)"',
        "f=TOP/data/a.txt; cat <<END\n$(wc -l $f | rev)\nEND",
        "nice sh ~/cut.sh TOP/data/a.txt",
        "sh -c 'wc -l \"$0\" | rev' TOP/data/a.txt",
        "wc -l TOP/data/a.txt | true; cat in.txt | false; echo ${PIPESTATUS[1]}",
        "wc -l TOP/data/a.txt > counts; gzip -n counts",
        f"{PYTHON.name} -c '{PACK}' TOP/data/a.txt",
        'grep -c "$(wc -l TOP/data/a.txt | cut -c3-)" paths.txt',
        "perl -ne 'BEGIN { $p = shift; open F, $p; print <F> } print if /^$p/' TOP/data/a.txt paths.txt",
        "wc -l TOP/data/a.txt > counts; cut -d/ -f3 counts; rm counts",
        'line=$(wc -l TOP/data/a.txt); IFS=/ read -r _ top _ < <(echo "$line"); echo $top',
        "f=TOP/data/a.txt; cat $f; echo ${#f}",
        "awk '{split(FILENAME, names, \"/\"); print names[3]}' TOP/data/a.txt",
        "echo new > TOP/data/a.txt; xargs cat < paths.txt || true",
    ],
)
def test_a_command_that_may_use_a_path_as_text_runs_once_as_typed(disk, line):
    assert disk.compare_with_shell(line, is_undone=False) == ["in place"]
    assert disk.ends.requests[0].needs_relative_paths


@needs_shell
@pytest.mark.parametrize("place", ["worker", "home"])
@pytest.mark.parametrize(
    "line",
    [
        "cp --parents TOP/data/a.txt sub",
        "grep -HZ alpha TOP/data/a.txt",
        "echo new > ../data/a.txt; cat $(cat paths.txt) || true",
    ],
)
def test_a_result_that_depends_on_the_path_of_its_copy_does_not_count(disk, line, place):
    assert disk.compare_with_shell(line, is_undone=False, is_home=place == "home") == [place, "in place"]


@pytest.mark.skipif(not shutil.which("ffmpeg"), reason="needs ffmpeg")
@pytest.mark.parametrize(
    ("arguments", "places"),
    [
        ("TOP/out/a.wav", ["worker"]),
        ("-metadata title=TOP/out/a.wav TOP/out/a.wav", ["in place"]),
        ("-metadata title=TOP/data/a.txt -f framecrc -", ["worker", "in place"]),
    ],
)
def test_a_tool_that_takes_titles_must_use_its_absolute_paths(disk, arguments, places):
    line = f"ffmpeg -v error -f lavfi -i sine=d=0.1 {arguments}"
    assert disk.compare_with_shell(line, is_undone=False) == places


@needs_shell
@pytest.mark.parametrize(
    "line",
    [
        "cat ~/.ssh/id",
        "cat ../home/.AWS/credentials",
        "cat TOP/home/Library/Keychains/*",
        "cat ../key",
        "cat ../home/.*/id",
        "grep -r private ../home | sort",
        "grep -r private TOP/data/tree",
        "cat ../home/notes.txt $(printf '.%s/home/.secrets/token' .)",
    ],
)
def test_credentials_and_hidden_files_stay_at_home(disk, line):
    assert disk.compare_with_shell(line, is_undone=False)[-1] != "worker"
    assert not any(SECRET in sent for sent in disk.read_sent())


@needs_shell
def test_a_run_with_outside_paths_is_only_for_the_owner(disk):
    disk.ends.audience = Audience.OTHERS
    disk.compare_with_shell("cat in.txt")
    disk.compare_with_shell("cat ../data/a.txt")
    assert [run.audience for run in disk.ends.requests] == [Audience.OTHERS, Audience.OWNER]


@needs_shell
def test_large_files_beside_a_named_one_are_not_copied_in_vain(disk, monkeypatch):
    monkeypatch.setattr("fcntl.F_SETLEASE", -1)  # as on Windows
    monkeypatch.setattr("fcntl.ioctl", lambda *_: os.close(-1))
    disk.build()
    with (disk.top / "data/film.mov").open("wb") as film:
        film.truncate(3 * 10**9)
    reply = disk.ends.run_command("cat ../data/a.txt", is_home=True).reply
    assert reply.stdout == b"alpha\n" and "too large to copy (3" in reply.why_in_place


@needs_cp
@pytest.mark.skipif(os.name != "nt", reason=NOT_APPLICABLE + "only Windows has drives")
def test_paths_on_another_drive_travel(disk):
    drives = [f"{letter}:" for letter in "CDZ" if os.path.isdir(f"{letter}:/") and f"{letter}:" != disk.top.drive]
    if not drives:
        pytest.skip("needs a second drive")
    with tempfile.TemporaryDirectory(dir=f"{drives[0]}/") as other:
        (source := Path(other, "a.txt")).write_bytes(b"far away")
        spelled, result = source.as_posix(), source.with_name("b.txt")
        disk.ends.run_command(f"cp {spelled} {result.as_posix()}")
        assert disk.ends.places == ["worker"]
        assert result.read_bytes() == b"far away"
        undo_job([journal for journal, _ in undo.list_jobs()])
        assert not result.exists()


@needs_cp
@pytest.mark.parametrize("place", ["worker", "home"])
@pytest.mark.parametrize("words", [("TOP/data/my clip.txt", "../out/old.txt"), ("TOP/work/in.txt", "TOP/out/new.txt")])
def test_paths_travel_on_every_system(disk, words, place):
    arguments = [word.replace("TOP", disk.top.as_posix()) for word in words]
    command = " ".join(["cp", *(f"'{word}'" for word in arguments)])
    assert disk.compare(command, ["cp", *arguments], is_home=place == "home") == [place]


@pytest.mark.parametrize(("top", "place"), [("TOP", "in place"), ("..", "worker")])
def test_a_program_that_computes_with_a_path_travels_only_with_a_relative_one(disk, top, place):
    code = "import sys, zlib; print(open(sys.argv[1]).read(), zlib.crc32(sys.argv[1].encode()))"
    path = f"{top}/data/a.txt".replace("TOP", disk.top.as_posix())
    command = f"{PYTHON.name} -c '{code}' '{path}'"
    assert disk.compare(command, [PYTHON, "-c", code, path], is_undone=False) == [place]


@pytest.mark.parametrize(
    ("text", "has_drives", "found"),
    [
        (b'{"path": "c:\\\\Data\\\\A.txt"}', True, b"c:/data/a.txt"),
        (b"1,C:/Data/a.txt\r\n", True, b"c:/data/a.txt"),
        (b"see /Data/a.txt.", False, b"/Data/a.txt"),
        (b"/data/a.txt /Data/a.txt.bak /Data/a.txt2 /old/Data/a.txt ../Data/a.txt", False, b""),
    ],
)
def test_a_path_is_found_as_files_spell_it(text, has_drives, found):
    paths = TypedPaths([b"/C:" * has_drives + b"/Data/a.txt"], has_drives=has_drives)
    assert paths.find_in(io.BytesIO(text)) == found
