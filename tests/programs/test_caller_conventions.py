"""Tasks follow their caller's disk and locale, where Linux can differ from Linux. `tests/systems` covers Windows.

An exFAT card stands in for the disk of a Mac: it ignores case, while Python's patterns respect it.
"""

import hashlib
import os

import pytest

from meshwit.files.received_files import UnsentPathError
from meshwit.workspace.ahead.manifest import CallerTraits
from meshwit.workspace.ahead.stand_in import StandIn
from tests.accounts import COPIES, with_copies, with_view_and_copies
from tests.programs.hosts import Shell, separate_hosts
from tests.workspace.disk_images import exfat_card

pytestmark = pytest.mark.processes

long = pytest.mark.long
COMPARE = """
import glob, multiprocessing, os, shutil, sys, time
from os import listdir
from pathlib import Path
import meshwit

def work(out):
    {body}

if __name__ == "__main__":
    expected = work("plain")
    with meshwit.Executor(requires="{where}") as executor:
        found = executor.submit(work, "remote").result()
    assert found == expected, (found, expected)
    print(ascii(found))
"""
LISTINGS = "return listdir('in'), glob.glob('in/*'), list(Path('in').glob('*')), list(os.walk('in'))"
IN_ANY_CASE = {
    "read": (
        "return open('IN/A.TXT').read(), os.path.exists('in/b.txt'), len(listdir('In'))",
        "('a', True, 2)",
    ),
    "match": ("return glob.glob('IN/[a-z].txt')", "['IN/a.txt']"),
    "write": (
        "os.mkdir(out); Path(out, 'X').write_text('1'); Path(out.upper(), 'x').write_text('2'); "
        "return listdir(out), Path(out, 'X').read_text()",
        "(['X'], '2')",
    ),
    "rename": (
        "os.rename(out + '.txt', out + '.TXT'); return os.path.exists(out + '.Txt'), len(glob.glob(out + '.T*'))",
        "(True, 1)",
    ),
    # The kernel keeps the names of this FUSE disk for a second, each spelling on its own.
    "remove": ("shutil.rmtree(out.upper() + '.D'); time.sleep(1.5); return os.path.exists(out + '.d/f')", "False"),
}


def compare(shell, body, where="not home", python="python"):
    (shell.folder / "p.py").write_text(COMPARE.format(body=body, where=where))
    return shell(f"{python} p.py").stdout.strip()


@long
@with_view_and_copies
@pytest.mark.main_path
def test_listings_have_the_callers_order(elsewhere):
    elsewhere("mkdir in; for n in $(seq 40 | sort -R); do echo > in/$n; done")
    compare(elsewhere, LISTINGS)


@long
@with_copies
@pytest.mark.parametrize("where", ["home", "not home"])
def test_text_has_the_callers_encoding(elsewhere, where):
    elsewhere("localedef -i de_DE -f ISO-8859-1 ./latin")
    body = "Path(out).write_text(chr(233)); return Path(out).read_bytes()"
    assert compare(elsewhere, body, where, "LOCPATH=$PWD LC_ALL=latin python -X utf8=0") == "b'\\xe9'"


@long
@with_copies
def test_a_spawned_child_has_the_callers_encoding(elsewhere):
    elsewhere("localedef -i de_DE -f ISO-8859-1 ./latin")
    body = "import locale\n    with multiprocessing.get_context('spawn').Pool(1) as pool: "
    body += "return pool.apply(locale.getpreferredencoding, [False])"
    assert compare(elsewhere, body, python="PYTHONUTF8=0 LOCPATH=$PWD LC_ALL=latin python") == "'ISO-8859-1'"


@pytest.fixture(scope="module")
def on_card(tmp_path_factory):
    with exfat_card(tmp_path_factory.mktemp("card")) as card:
        variables = COPIES | {"CARD": str(card)}  # a device keeps only those disks of tests that its variables name
        with separate_hosts(variables=variables) as (_, (caller, _)):
            yield lambda name: Shell(card / name, caller)


@long
@pytest.mark.parametrize("case", IN_ANY_CASE)
def test_names_in_any_case_mean_the_callers_files(on_card, case):
    body, expected = IN_ANY_CASE[case]
    shell = on_card(case)
    shell("mkdir in {plain,remote}.d; printf a > in/a.txt; touch in/B.txt {plain,remote}.{d/f,txt}")
    assert compare(shell, body) == expected
    assert shell("ls -R plain* | sed s/plain/remote/").stdout == shell("ls -R remote*").stdout


@long
@with_copies
@pytest.mark.parametrize("line", ["each python sum.py ::: 1", "meshwit run --requires 'not home' sum.wit"])
def test_a_program_that_globs_large_files_stays_on_the_other_device(elsewhere, line):
    for number in range(6):
        (elsewhere.folder / f"{number}.bin").write_bytes(os.urandom(1_100_000))
    data = b"".join(file.read_bytes() for file in sorted(elsewhere.folder.glob("*.bin")))
    read = "b''.join(open(name, 'rb').read() for name in sorted(glob.glob('*.bin')))"
    (elsewhere.folder / "sum.py").write_text(f"import glob, hashlib; print(hashlib.sha1({read}).hexdigest())")
    step = 'Grid.ForEach(n in [1]) => Program.Run("python sum.py", n).stdout'
    (elsewhere.folder / "sum.wit").write_text(f"Job:Main() {{ Return({step}); }}")
    assert hashlib.sha1(data).hexdigest() in elsewhere(line).stdout


@pytest.mark.skipif(os.name == "nt", reason="needs a disk that respects case")
@pytest.mark.parametrize(
    ("system", "path", "meant"),
    [
        ("windows", "DATA\\a.CSV", "Data/A.csv"),
        ("windows", ".\\data\\New\\b.txt", "./Data/New/b.txt"),
        ("windows", "C:\\Data\\A.csv", None),
        ("windows", "data/nul", None),
        ("macos", "data/E\u0301TE\u0301", "Data/\u00e9t\u00e9"),
        ("macos", "data\\a.csv", "data\\a.csv"),
        ("", "data/a.csv", "data/a.csv"),
    ],
)
def test_a_stand_in_reads_paths_as_the_submitter_does(tmp_path, system, path, meant):
    (tmp_path / "folder" / "Data").mkdir(parents=True)
    for name in ("A.csv", "\u00e9t\u00e9"):
        (tmp_path / "folder" / "Data" / name).touch()
    stand_in = StandIn(os.fsencode(tmp_path), b"/folder", {}, CallerTraits(system=system, ignores_case=bool(system)))
    if meant is None:
        with pytest.raises(UnsentPathError):
            stand_in.translate(path)
    else:
        assert stand_in.translate(path) == meant
