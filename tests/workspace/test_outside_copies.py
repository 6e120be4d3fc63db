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
OPTIONS_SCRIPT = """#!/bin/bash
shopt -s extglob
cat <<-END | rev
\tusage: don't [-v | -q] FILE
\tEND
case $1 in
  -q|--quiet) echo quiet | rev ;;
  # the usual | choice
  --verbose|-v) cat "$2" | rev ;;
esac
[[ $1 =~ -q|-v ]] && ls -d sub/@(deep|other).txt | rev
"""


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
            (script := self.top / "home/options.sh").write_text(OPTIONS_SCRIPT)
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
    "~/step.sh TOP/data/a.txt",
    "sh ../home/step.sh in.txt",
    'dir="$(cd "$(dirname sub/deep.txt)" && pwd)"; cat "$dir/deep.txt" in.txt; realpath in.txt',
    "show",
    "perl -e 'open F, \"TOP/data/a.txt\"; print <F>'",
    "sed -n -e /alpha/p TOP/data/a.txt; grep -f TOP/data/b.txt TOP/data/b.txt",
    "split -l 1 paths.txt TOP/out/part_",
    "cp in.txt TOP/out/scratch && cat TOP/out/scratch && rm TOP/out/scratch",
    "for n in a b; do cat TOP/data/$n.txt > TOP/out/$n; done; cat TOP/data/[ab].txt",
    "grep -H alpha TOP/data/a.txt > found.txt",
    "cat TOP/data/[ab].txt | sort -r |& gzip -n > TOP/out/a.gz",
    "set -o pipefail; cat TOP/data/a.txt | false | cat || echo failed; yes | head -1 | wc -l; true",
    "~/options.sh -v TOP/data/a.txt",
    "echo 'a|b' \"$(cat TOP/data/a.txt | tr a-z A-Z)\" `cat TOP/data/b.txt | rev` $((1|2)) >| TOP/out/old.txt",
    "cat paths.txt TOP/data/b.txt",
    "cat TOP/data/a.txt - <<- END | rev\n\tgamma|beta\n\tEND\necho a | rev",
    "tail -f TOP/data/a.txt | grep -m1 alpha",
    "awk '{print NR, $1}' TOP/data/a.txt",
    "[[ $(cat TOP/data/a.txt) =~ (al|be) ]] && echo y | rev",
    "grep -E -c 'alpha|beta' TOP/data/a.txt",
]


@needs_shell
@pytest.mark.parametrize("place", ["worker", "home"])
@pytest.mark.parametrize("line", TRAVELLING)
def test_named_paths_travel_and_are_undone(disk, line, place):
    assert disk.compare_with_shell(line, is_home=place == "home") == [place]


@needs_shell
def test_a_file_beside_a_named_one_follows_when_it_is_missed(disk):
    line = 'f=TOP/data/map.shp; cat "$f" "${f%.shp}.dbf"'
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
        "cp --parents TOP/data/a.txt sub",
        "grep -HZ alpha TOP/data/a.txt",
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
        "echo new > ../data/a.txt; cat $(cat paths.txt) || true",
    ],
)
@pytest.mark.parametrize("place", ["worker", "home"])
def test_a_path_that_is_used_as_text_keeps_its_spelling(disk, line, place):
    assert disk.compare_with_shell(line, is_undone=False, is_home=place == "home")[-1] == "in place"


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


@pytest.mark.skipif(os.name != "nt", reason=NOT_APPLICABLE + "only Windows has drives")
def test_paths_on_another_drive_travel(disk):
    drives = [f"{letter}:" for letter in "CDZ" if os.path.isdir(f"{letter}:/") and f"{letter}:" != disk.top.drive]
    if not drives:
        pytest.skip("needs a second drive")
    with tempfile.TemporaryDirectory(dir=f"{drives[0]}/") as other:
        (source := Path(other, "a.txt")).write_bytes(b"far away")
        spelled, result = source.as_posix(), source.with_name("b.txt")
        reply = disk.ends.run_command(f"{PYTHON.name} -c '{COPY}' {spelled} {result.as_posix()}").reply
        assert (reply.stdout.strip().decode(), disk.ends.places) == (spelled, ["worker"])
        assert result.read_bytes() == b"far away"
        undo_job([journal for journal, _ in undo.list_jobs()])
        assert not result.exists()


COPY = "import shutil, sys; print(sys.argv[1]); shutil.copy(*sys.argv[1:])"


@pytest.mark.parametrize("place", ["worker", "home"])
@pytest.mark.parametrize("words", [("TOP/data/my clip.txt", "../out/old.txt"), ("TOP/work/in.txt", "TOP/out/new.txt")])
def test_paths_travel_on_every_system(disk, words, place):
    arguments = [word.replace("TOP", disk.top.as_posix()) for word in words]
    command = " ".join([PYTHON.name, "-c", *(f"'{word}'" for word in (COPY, *arguments))])
    assert disk.compare(command, [PYTHON, "-c", COPY, *arguments], is_home=place == "home") == [place]


OPEN = "import sys, os, pathlib, zlib; p = sys.argv[1]; open(p).read(); "


@pytest.mark.parametrize("place", ["worker", "home"])
@pytest.mark.parametrize(
    "use",
    [
        'print(p.split("/")[1])',
        'print(p.split("/")[3])',
        "print(pathlib.Path(p).parts[2])",
        "print(len(p))",
        "print(zlib.crc32(os.path.abspath(p).encode()))",
        'open("plot.bin", "wb").write(zlib.compress(p.encode()))',
        'open("%x.txt" % zlib.crc32(p.encode()), "w")',
    ],
)
def test_a_program_that_opens_a_path_and_computes_with_it_gets_it_as_typed(disk, use, place):
    path = (disk.top / "data/a.txt").as_posix()
    command, plain = f"{PYTHON.name} -c '{OPEN}{use}' '{path}'", [PYTHON, "-c", OPEN + use, path]
    assert disk.compare(command, plain, is_home=place == "home", is_undone=False) == [place, "in place"]


@pytest.mark.parametrize("use", ["p.removeprefix(folder + '/')", "p.replace(folder, '')"])
def test_a_script_that_names_a_folder_above_its_argument_gets_that_as_typed(disk, monkeypatch, use):
    monkeypatch.setitem(FILES, "work/s.py", f"{OPEN}folder = '{disk.top.as_posix()}'; print({use})".encode())
    path = (disk.top / "data/a.txt").as_posix()
    assert disk.compare(f"{PYTHON.name} s.py '{path}'", [PYTHON, "s.py", path], is_undone=False) == [
        "worker",
        "in place",
    ]


def test_the_bytecode_of_a_module_is_no_difference(disk, monkeypatch):
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    disk.build()
    disk.ends.write({"helper.py": f"{OPEN}print(1)".encode()})
    disk.ends.run_command(f"{PYTHON.name} -c 'import helper' '{disk.top.as_posix()}/data/a.txt'", is_home=True)
    assert disk.ends.places == ["home"] and (disk.ends.folder / "__pycache__").exists()


@needs_shell
@pytest.mark.parametrize(
    ("line", "count"),
    [
        ("perl -pe1 TOP/data/a.txt", 2),
        ("cat TOP/data/a.txt TOP/data/a.txt", 2),
        ("perl -ne1 TOP/data/a.txt", 1),  # it has no result
        ("perl -pe1 < TOP/data/a.txt", 1),
        ("perl -pe1 ../data/a.txt", 1),
        ("[[ -f in.txt ]] && nice -n 5 timeout 60s cat TOP/data/a.txt", 1),
        ("sh TOP/home/step.sh in.txt", 1),
    ],
)
def test_only_a_run_that_may_use_a_path_as_text_is_made_twice(disk, monkeypatch, tmp_path, line, count):
    (starts := tmp_path / "starts").touch()
    (tmp_path / "count.sh").write_text(f"echo >> {starts}")
    monkeypatch.setenv("BASH_ENV", str(tmp_path / "count.sh"))
    disk.build()
    assert not disk.ends.run_command(line.replace("TOP", str(disk.top)), is_home=True).reply.status
    assert (disk.ends.places, starts.read_text()) == (["home"], "\n" * count)


@pytest.mark.parametrize(
    "use",
    [
        "print(p, os.path.basename(p), pathlib.Path(p).parent.name, pathlib.Path(p).resolve().as_posix())",
        'print(repr(p), file=open("found.txt", "w")); print(os.getpid(), file=sys.stderr)',
        '[open("part%d" % n, "w").write(p * 9) for n in range(300)]',
    ],
)
def test_a_program_that_prints_a_path_or_uses_its_end_runs_anywhere(disk, use):
    path = (disk.top / "data/a.txt").as_posix()
    assert disk.compare(f"{PYTHON.name} -c '{OPEN}{use}' '{path}'", [PYTHON, "-c", OPEN + use, path]) == ["worker"]


BYTES = 'import sys; sys.stdout.buffer.write(open(sys.argv[1], "rb").read())'
NAME = 'import sys; open(sys.argv[1], "rb").read(); sys.stdout.write(sys.argv[1])'
REVERSE = "import sys; sys.stdout.buffer.write(sys.stdin.buffer.read()[::-1])"


@pytest.mark.skipif(not shutil.which("sh"), reason="needs a POSIX shell")
@pytest.mark.parametrize(("code", "place"), [(BYTES, "worker"), (NAME, "in place")], ids=["bytes", "name"])
def test_pipes_are_watched_on_every_system(disk, code, place):
    disk.build()
    (file := disk.top / "data/a.txt").write_bytes(content := bytes(range(256)) * 1000)
    command = f"{PYTHON.name} -c '{code}' '{file.as_posix()}' | {PYTHON.name} -c '{REVERSE}' > result"
    assert not disk.ends.run_command(command).reply.status
    assert (disk.ends.folder / "result").read_bytes()[::-1] == (content if code == BYTES else file.as_posix().encode())
    assert disk.ends.places[-1] == place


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
