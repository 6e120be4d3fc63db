"""A command is plain only if its text shows all that the shell does."""

import shutil
import subprocess

import pytest

from meshwit.programs.run_cache.plain_commands import parse_plain
from tests.portability import needs_linux


@pytest.mark.parametrize(
    ("command", "patterns"),
    [
        ("cd -P ./a && exec env -uX -- A='$b' sh -c 'eval *'", ()),
        ("set -euo pipefail; (cat d*/'a b'*.txt) 2>&1 | sort >> out", (b"a b*.txt", b"d*")),
        ("if [ -s in ]; then A=1 gcc -I . -DX=\\\"é\\\" '['*; fi", (b"[[]*",)),
    ],
)
def test_plain_commands(command, patterns):
    assert parse_plain(command.encode()).patterns == patterns


@pytest.mark.parametrize(
    "command",
    [
        *("echo $a", 'echo "`a`"', "echo ~-", "echo ?", "echo [ab]", "((a))", "cat <<a", "echo >&'$a'", "echo 'a"),
        *("e''val a", "e\\val a", "ev\\\nal a", "eva* a", "{eval,a}", "A=1 2>f eval a", "! { eval a; }", "a&>f . b"),
        *("set", "set -x", "export", "export -p", "cd -", "[ -v a ]", "test *", "a() { b; }", "a=(b)", "cat <(a)"),
    ],
)
def test_other_commands(command):
    assert parse_plain(command.encode()) is None


@pytest.mark.processes
@needs_linux("the run cache")
@pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")
def test_every_builtin_and_keyword_of_bash_is_considered():
    names = subprocess.check_output(["bash", "-c", "compgen -bk"]).split()
    harmless = b": true false echo pwd exec exit wait kill suspend umask ulimit if then elif else fi in { } !"
    assert set(filter(parse_plain, names)) == set(harmless.split())
