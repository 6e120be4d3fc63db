"""Perl expressions, `--plus`, records, pacing and `-j` above the slots, mostly compared with GNU parallel."""

import itertools
import shutil

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.client.each.expansion.blocks import RecordBoundary, split_stream
from tests.programs.conftest import alone, elsewhere, pair
from tests.programs.test_like_parallel import assert_like_parallel

pytestmark = pytest.mark.processes

__all__ = ["alone", "elsewhere", "pair"]
long = pytest.mark.long
needs_parallel = pytest.mark.skipif(not shutil.which("parallel"), reason="needs GNU parallel")

LISTED = r"""
each -k --plus --dry-run 'e {+/} {+.} {+..} {+...} {..} {...} {/..} {/...} {##} {0#}' ::: d/e/a.b.c.d a a.b d.x/a d.x/a.b /a .rc a/ a.b.c a.. '' a//b
each -k --plus --dry-run 'e {:-d e} {:2} {:1:2} {#a} {##a.*b} {#a.*b} {%b.*} {%%b.*} {/b/X} {//b/X} {/#a/X} {/%c/X} {^a} {^^b} {,A} {,,B} {/b/} {1%c} {-1..} {/(b)/$1@x} {//[[:upper:]]/_} {/%/_}' ::: abcabc ABAB '' 0 é%
each -k --plus --dry-run 'e {:1:-1} {^} {,} {a,b} ${x:-y} {1..3} {/b} {#a|b} {%a|b} {^^[ab]} {%%} {/b/x/y} {#a+} {%c+} {#.*/} {#[*+]} {##*/}' ::: aab/c/abcc '*+'; each --dry-run 'e {..} {##}' ::: a
each -k --dry-run e '{=2 $_=uc =} {=-1 $_.=seq().total_jobs() =} {=3 $_="x" =} {==} {= $_=undef =} {=1 $_=$arg[2].$job->seq() =}' ::: a b ::: c
each --dry-run e '{= $_=Q($_) =} {= $_=pQ($_) =} {= $_=length yyyy_mm_dd_hh_mm().hhmm() =}' {= s/a/b/ =} {= uq =} ::: 'a *"$@'
each -kN2 --plus --dry-run e 'x{= $_=uc =}y {##}' ::: a b c; each -N0 --dry-run e '{= $_=seq() =}' ::: a; each --header : --dry-run 'e {=f s/a/b/ =}' ::: f a
printf 'a b\nc \nd\n\ne\nf\t\n\ng\nh ' > l; for o in -L2 -L0 '-L2 -N3'; do each -k $o --dry-run e x{}y < l; done
for t in n l r lr; do echo ' a , b ' | each --trim $t -C, --dry-run e; done; each --trim rl --tag --dry-run e ::: ' a '
""".strip().splitlines()  # noqa: E501
RUN = r"""
each -k0 --tagstring '{= $_=length =}' printf %s, '{= s/x/y/ =}' ::: '$(touch x)' '@{[`touch x`]}' "'; touch x; '" '{= die =}' $'a\n\377' ''
each -k echo {#} '{= $_ == 2 and skip =}' ::: 1 2 3; each -k --plus echo {#} {choose_k} ::: 9 10 a ::: 9 10 a; each -k --plus echo {uniq} ::: a b ::: a b; true
each -q echo "a  {= s/a/'/ =}" {= s/a/\$/ =} ::: a; each '{= s/x/echo/ =}' ::: 'x a'; each --plus --results 'r/{..}{= $_=uc =}' echo ::: a.b.c
each --joblog j 'echo {= $_=uc =}' ::: a; each -k --joblog j --resume 'echo {= $_=uc =}' ::: a b; rm j
for o in '--block 10 -L2' '-L2 -N3' -L3; do seq 20 | each -k --pipe $o xargs; done; seq 20 | each -k --pipe --block 20 --recend '' cksum
printf 'x\n>a\nAC>GT\n>b\nGG\n>c\nT' > f; for o in -N1 '--block 11' '-N1 --recend \n'; do each -k --pipe --recstart '>' $o cksum < f; done; each -k --pipepart -a f --block 8 --recstart '>' cksum
seq 20 > s; seq 9 > t; for o in '--block 10' '--block 10 --header :' '-j2 --block -2' '-j1 --recend 1\n'; do each -k --pipepart $o cksum :::: s t; done
seq 500000 > b; each -kj2 --pipepart -a b cksum; : > e; each --pipepart -a e wc
each -kt --tag echo ::: a 'b c' 2> ../e; grep ^echo ../e; each --shuf echo ::: a b c :::+ 1 2 3 ::: x y | sort
""".strip().splitlines()  # noqa: E501


@needs_parallel
@pytest.mark.sample(1)
@pytest.mark.parametrize("line", LISTED, ids=range(len(LISTED)))
def test_commands_are_those_of_parallel(alone, tmp_path, line):
    assert_like_parallel(alone, tmp_path, line)


@long
@needs_parallel
@pytest.mark.parametrize("line", RUN, ids=range(len(RUN)))
@pytest.mark.parametrize("place", ["alone", "elsewhere"])
def test_results_are_those_of_parallel(request, place, tmp_path, line):
    assert_like_parallel(request.getfixturevalue(place), tmp_path, line)


separators = st.text("ab\n", max_size=2).map(str.encode)


@given(st.text("ab\n").map(str.encode), separators, separators, st.integers(1, 9), st.integers(0, 2))
def test_blocks_do_not_depend_on_how_the_input_arrives(data, end, start, size, records):
    whole, bytewise = (
        list(split_stream(iter(chunks), RecordBoundary(end, start), size=size, records=records, lines=0, header=False))
        for chunks in ([data], [bytes([byte]) for byte in data])
    )
    assert whole == bytewise and b"".join(whole) == data and all(whole)
    for cut in itertools.accumulate(map(len, whole[:-1])):
        assert data.endswith(end, 0, cut) and data.startswith(start, cut)


@long
@needs_parallel
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("touch '{= die qq(bad) =}' ::: a", "failed for the input 'a': bad"),
        ("touch '{= exit =}' ::: a", "Perl has exited"),
        ("--plus touch '{%(}' ::: a", "Unmatched ("),
        ("--plus touch {host} ::: a", "hostname"),
        ("--plus --pipe touch {##}", "not known in advance"),
        ("--pipepart -a <(seq 3) touch a", "regular file"),
        ("--pipepart -a /etc/passwd --resume --joblog j touch a", "same --block"),
        ("--shuf --resume --joblog j touch {#} ::: a", "cannot be resumed"),
        ("--delay 1auto touch ::: a", "--delay takes"),
    ],
)
def test_nothing_runs_after_an_error(alone, line, message):
    assert message in alone(f"each {line}", 255).stderr
    assert not alone.files()


@long
def test_a_shuffled_job_resumes_by_its_inputs(alone):
    first = alone("seq 30 | each -j1 --shuf --joblog j --halt now,done=12 echo", None).stdout.split()
    assert "another command" in alone("seq 30 | each --shuf --joblog j --resume printf", 255).stderr
    order = list(map(int, first + alone("seq 30 | each -k --shuf --joblog j --resume echo").stdout.split()))
    assert order != sorted(order) == list(range(1, 31))


@long
@pytest.mark.parametrize("place", ["alone", "elsewhere"])
def test_a_delay_separates_starts_but_not_runs(request, place, tmp_path):
    shell = request.getfixturevalue(place)
    shell(f"each -j3 --delay 2 --joblog j {meet(shell, tmp_path, 3)}")
    starts = sorted(float(line.split()[2]) for line in shell.files()["j"].splitlines()[1:])
    assert all(later - earlier > 1 for earlier, later in itertools.pairwise(starts))
    assert shell("each -t --delay 0.1 --retries 2 false ::: a", 1).stderr.count("false a\n") == 2


def meet(shell, tmp_path, count):
    """The arguments for runs that end only when all have started. They meet in a folder outside their views."""
    (tmp_path / "met").mkdir()
    (shell.folder / "meet.py").write_text(
        f"import os, sys, time\nos.chdir({str(tmp_path / 'met')!r})\nopen(sys.argv[1], 'w').close()\n"
        f"while len(os.listdir()) < {count}: time.sleep(0.1)\n"
    )
    return f"--local {tmp_path}/met --timeout 60 python -S meet.py ::: $(seq {count})"


@long
@pytest.mark.parametrize("place", ["alone", "elsewhere"])
def test_more_runs_than_slots_work_at_once(request, place, tmp_path):
    shell = request.getfixturevalue(place)
    shell(f"each -j7 {meet(shell, tmp_path, 7)}")


@long
@pytest.mark.parametrize("line", ["meshwit each -j7 {}", "meshwit result --wait $(meshwit each --detach -j7 {})"])
def test_two_devices_share_more_runs_than_slots(elsewhere, tmp_path, line):
    messages = elsewhere(line.format(meet(elsewhere, tmp_path, 7))).stderr
    assert "the job is stored on" in messages or "keep this device on" not in messages


@long
@needs_parallel
def test_a_detached_job_with_computed_strings_resumes(elsewhere):
    line = "each --detach --plus --shuf 'test {} = a -o -e ok && echo {##} >> {= $_=uc; /C/ and skip =}' ::: a b c"
    started = elsewhere(line)
    assert "keep this device on" in started.stderr
    job = started.stdout.strip()
    elsewhere(f"meshwit result --wait {job}; touch ok; meshwit resume {job}")
    assert elsewhere.files() == {"A": b"3\n", "B": b"3\n", "ok": b""}
