"""Generated jobs post each item once, and leave what GNU parallel leaves."""

import random
import shutil
import time

import pytest

from tests.mesh.devices import wait_for
from tests.once.jobs import lose_packets, read_results

pytestmark = [pytest.mark.long, pytest.mark.skipif(not shutil.which("parallel"), reason="needs GNU parallel")]
STEPS = ["fail", "stall", "append", "write", "lock_file", "lock_server", "insert", "select", "read_credentials"]
CONNECTING = {"post", "lock_server"}


def needs_credentials_late(steps):
    """Whether a task reads them after it has connected. No other device gets them, so it must fail there."""
    return "read_credentials" in steps[min(map(steps.index, CONNECTING.intersection(steps))) :]


@pytest.mark.parametrize("seed", range(200))
def test_a_generated_job_equals_gnu_parallel(make_shell, server, hosts, seed):
    choices = random.Random(seed)
    steps = ["post", *choices.sample(STEPS, choices.randint(1, 4))]
    choices.shuffle(steps)
    count, files, is_call = choices.randint(5, 9), choices.choice(["view", "view", "copies"]), choices.random() < 0.5
    has_loss = choices.random() < 0.1
    command = f"python -S steps.py {','.join(steps)} ::: $(seq {count})"

    plain = make_shell()
    expected_failures = plain(f"parallel -j4 {command}", None).returncode
    expected_posts, expected = server.posts, (read_results(plain), server.counter)
    server.reset()

    shell = make_shell(files)
    job = shell.start(f"python calls.py {','.join(steps)} {count}" if is_call else f"each {command}")
    if has_loss:
        wait_for(lambda: server.posts or job.poll() is not None, "the first post")
        with lose_packets(hosts[1][1]):
            time.sleep(3)
    done = shell.finish(job, None)

    story = f"{steps}, {count} {'calls' if is_call else 'commands'}, {files}, loss: {has_loss}\n{done.stderr}"
    assert max(server.posts.values()) == 1, story
    if done.returncode > expected_failures:
        assert needs_credentials_late(steps) and ".netrc" in done.stderr, story
    else:
        assert (done.returncode, server.posts) == (expected_failures, expected_posts), story
        assert (read_results(shell), server.counter) == expected, story
