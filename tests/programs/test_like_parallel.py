"""The same line gives the same stdout, exit code and files with `meshwit each` and with GNU parallel."""

import shutil

import pytest

from tests.accounts import with_view_and_copies
from tests.programs.hosts import Shell

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not shutil.which("parallel"), reason="needs GNU parallel")]

LINES = r"""
each -k echo {} {.} {/} {//} {/.} {#} ::: 'a b.c' '' "it's" d/ .rc a.b/c a=b,c é a//b/ x. '$(touch x)' '*'
each -k --dry-run --tag echo {1} {-1} {3} {2.} {.} x{}y ::: a.x "'q'" "it's" ::: b.y
each -k echo ::: a b c :::+ 1 2 ::: x y; each -k --link echo ::: a b c ::: 1 2
seq 3 > f; seq 2 | each -k echo :::: f - ::::+ f; each -k -a f echo ::: z
printf 'echo a | tr a b\nexit 3\n\necho c > f' | each -k
printf 'a\nb\0-c\0\377 x\0' | each -k -0 'echo {} > ./{}'; find . -type f -print0 | each -0 mv {} {}.old
each -kN2 --tag echo x{}y {2} ::: a b c; each -k -n2 echo x{}y ::: a b c; each -N0 echo x ::: a b
each -kj2 -X echo x{}y z{.} ::: a b c d e; each -k -j2 -m echo x{}y ::: a b c
seq 50000 | each -k -X echo | tr ' ' '\n' | cksum
each -k --tagstring '{.}-{#}' printf "'a\nb\n%s'" ::: a.b; each -v -q echo 'a  {}' '$x' ::: 'b c'
printf 'f,g\n1.x, 2\n3,4\n' | each -k --header : --colsep , echo {g} {f.} {h} {}
each -k --header : echo {a}{b} ::: a 1 2 ::: b 3; each -I @ echo @ {} ::: a
seq 100 | each -k --pipe --block 50 wc -c; seq 7 | each -k --pipe -N3 --header : cat
seq 3 | each --pipe 'read n; sort /dev/stdin'; seq 3 | each --pipe wc
seq 300000 | each -k --pipe tac | cksum; each --pipe wc; each echo x :::
for h in now,fail=1 soon,fail=2 now,success=1 soon,fail=30%; do each -j1 --halt $h 'echo {}; exit {}' ::: 3 0 4 5 0; echo =$?; done
seq 120 | each false
each -k --timeout 2 --retries 2 --joblog j ::: 'echo a; sleep 60' 'exit 3' 'kill -9 $$'; echo $?; cut -f1,6- j | sort; rm j
each --joblog j exit ::: 0 1; each -k --joblog j --resume echo ::: a b c; each -k --joblog j --resume-failed echo ::: a b c d; rm j
each --results r echo ::: a/b 'x\y' ::: c; each --results 't/{}' echo ::: a; each --results r --resume touch ::: a/b e ::: c
export V='a b'; g() { echo "$V $1"; printenv W; }; f() { g $1 > $1.out; }; export -f f g; W=w each f ::: 1 2
mkdir -p a/b; seq 400000 > a/big; echo s > a/b/small; each gzip -n ::: a/big a/b/small; each 'cp -r {} c; rm -r {}' ::: a
mkdir 1 2; printf '#!/bin/sh\nwc -l < ../data > out' > s; chmod +x s; seq 400000 > data; each 'cd {} && ../s' ::: 1 2
seq 20 | each 'echo {} >> log'; sort -n log -o log; each -j1 'cat log > {}; echo {} {%} > log' ::: a b
echo x > a; touch -d 2001-01-01 a; ln -s a l; each 'cp -p {} b; chmod 700 b; ln -s b m; mkdir -p e/f' ::: l; stat -c %a,%Y b
seq 400000 | tee p1.bin > p2.bin; each -k 'cat p*.bin | wc -l; echo "$(basename {} .x)"' ::: 'd/a b.x'
""".strip().splitlines()  # noqa: E501


def assert_like_parallel(shell, tmp_path, line):
    reference = Shell(tmp_path / "reference", each=f"PARALLEL_HOME={tmp_path} parallel --will-cite")
    expected = reference(line, None)
    done = shell(line, expected.returncode)
    assert done.stdout == expected.stdout, done.stderr
    assert shell.files() == reference.files(), done.stderr


@pytest.mark.sample(2)
@pytest.mark.parametrize("line", LINES, ids=range(len(LINES)))
def test_on_one_device(alone, tmp_path, line):
    assert_like_parallel(alone, tmp_path, line)


@pytest.mark.long
@pytest.mark.parametrize("line", LINES, ids=range(len(LINES)))
@with_view_and_copies
def test_on_another_host(elsewhere, tmp_path, line):
    assert_like_parallel(elsewhere, tmp_path, line)


@pytest.mark.long
def test_a_program_may_leave_its_block_unread(alone):
    """As in a shell's pipeline. GNU parallel fails here, and sometimes loses the output."""
    assert alone("seq 99999 | each --pipe head -n1").stdout == "1\n"
