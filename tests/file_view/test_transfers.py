"""Outputs and software take the cheapest way, and arrive as the shell would have left them."""

import shutil

import pytest

from tests.accounts import SECOND_GROUP
from tests.file_view.user_hosts import desk_of
from tests.gates import serve_gates

pytestmark = pytest.mark.processes

long = pytest.mark.long
DESCRIBE = "find . -type f -printf '%p %m %n %G\\n' | sort; find . -type f | sort | xargs cksum"
WRITERS = {
    "equal": "seq 200000 > a; cp a b; cp a c; chmod 400 b; ln c d",
    "many": "seq 900000 | split -b 9k -a 4; ln xaawa linked; touch empty; seq 200000 >> log",
    "replacing": "seq 200000 > old; seq 300000 > new; mv new log",
}
CHAIN = """
import meshwit, numpy as np
with meshwit.Executor(requires="not home") as executor:
    value = executor.submit(lambda: np.arange({size}))
    for _ in range(6):
        value = executor.submit(lambda array: array + 1, {argument})
    value.result()[5000] = -1  # the other device must not use its copy any more
    assert executor.submit(lambda array: (array[0], array.min()), value).result() == (6, -1)
"""


def count_sent_bytes(desk):
    return int(desk.caller.host.run(["cat", "/sys/class/net/eth0/statistics/tx_bytes"]))


def list_blobs(device):
    return [file for file in (device.cache / "blobs").glob("??/*") if file.stat().st_size > 10**6]


@pytest.mark.sample(2)
@pytest.mark.parametrize("place", ["home", "not home"])
@pytest.mark.parametrize("writer", WRITERS)
def test_outputs_equal_those_of_the_shell_and_can_be_undone(away, place, writer):
    away("mkdir sh; echo 1 | tee sh/old > sh/log; cp -r sh mesh")
    before = away(f"cd mesh; {DESCRIBE}").stdout
    expected = away(f"cd sh; {WRITERS[writer]}; {DESCRIBE}").stdout
    job = f"meshwit each --title {away.folder.name} --requires '{place}' '{WRITERS[writer]}; :' ::: 1"
    assert away(f"cd mesh; {job} && {DESCRIBE}").stdout == expected
    assert away(f"cd mesh; meshwit undo {away.folder.name} >&2 && {DESCRIBE}").stdout == before


@long
@pytest.mark.parametrize("place", ["home", "not home"])
def test_the_caller_keeps_no_second_copy_of_its_outputs(away, desk, place):
    before = set(list_blobs(desk.caller))
    away(f"meshwit each --requires '{place}' 'head -c 5M /dev/urandom | tee {{}} | split -b 50k - {{}}-' ::: a b")
    away("cat a-* | cmp - a && cat b-* | cmp - b")
    assert set(list_blobs(desk.caller)) <= before


@long
@pytest.mark.skipif(not shutil.which("setfacl"), reason="needs acl")
@pytest.mark.parametrize("setup", [f"chgrp {SECOND_GROUP} .; chmod g+s .", "setfacl -dm u:12345:rw ."])
def test_a_large_output_inherits_from_its_folder(away, setup):
    away(f"{setup}; seq 200000 > sh; each 'seq 200000 > {{}}' ::: mesh")
    assert away("stat -c %g mesh; getfacl -cn mesh").stdout == away("stat -c %g sh; getfacl -cn sh").stdout


@long
@pytest.mark.parametrize(("argument", "size"), [("value", 2_000_000), ("value.result()", 3_000_000)])
def test_a_device_is_not_sent_what_it_has_just_made(away, desk, argument, size):
    away(f"python -c '{CHAIN.format(size=10_000, argument=argument)}'")  # this sends the software
    before = count_sent_bytes(desk)
    away(f"python -c '{CHAIN.format(size=size, argument=argument)}'")
    assert count_sent_bytes(desk) - before < 2 * 8 * size


@long
def test_workers_pass_on_what_the_caller_has_sent():
    def count_sent(workers):
        expected, before = shell("touch shared; cksum < shared").stdout, count_sent_bytes(desk)
        gate = gates.add(shell, *(device.name for device in desk.devices[1:]))
        done = shell(f"each --requires 'not home' '{gate} cksum < shared; :' ::: {{1..{workers}}}")
        assert done.stdout == expected * workers and done.stderr.count(" on d") >= workers
        return count_sent_bytes(desk) - before

    with desk_of(4, "--slots", "1") as desk, serve_gates(desk.devices) as gates:
        (shell := desk.shell("job"))("head -c 30000000 /dev/urandom > shared")
        assert 30e6 < count_sent(3) < 45e6
        for device in desk.devices[1:]:  # they cannot reach each other any more
            device.host.run(["ip", "-6", "address", "flush", "dev", "eth0"])
            for other in desk.devices[1:]:
                if other is not device:
                    device.host.run(["ip", "route", "add", "unreachable", other.host.address])
        assert count_sent(3) > 60e6
