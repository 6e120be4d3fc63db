"""A Python call that connects to another program runs once. The standard pools give the expected values."""

import contextlib
import os
import textwrap
import time
from pathlib import Path

import psutil
import pytest

from tests.mesh.devices import wait_for
from tests.once.jobs import each_once, lose_packets, read_results

pytestmark = pytest.mark.long
POSTS = {
    "socket": "steps.post(item)",
    "urllib": "urllib.request.urlopen(os.environ['URL'], str(item).encode()).close()",
    "program": "subprocess.run(['curl', '-sS', '-d', str(item), os.environ['URL']], check=True)",
    "kept connection": "kept().request('POST', '/', str(item)); kept().getresponse().read()",
}
PROGRAM = """\
import functools, http.client, meshwit, netrc, os, steps, subprocess, time, urllib.request

@functools.cache
def kept():
    return http.client.HTTPConnection(os.environ["URL"].removeprefix("http://"))

def call(item):
{}

if __name__ == "__main__":
{}
"""


def start_program(shell, call, main):
    parts = (textwrap.indent(textwrap.dedent(part).strip(), "    ") for part in (call, main))
    (shell.folder / "main.py").write_text(PROGRAM.format(*parts))
    return shell.start("python main.py")


def run_program(shell, call, main):
    return shell.finish(start_program(shell, call, main))


@pytest.mark.main_path
@pytest.mark.parametrize("post", POSTS)
def test_a_slow_call_is_not_duplicated(shell, server, post):
    call = f"{POSTS[post]}\ntime.sleep(2 if item % 50 == 0 else 0.01)"
    run_program(shell, call, "for start in range(1, 200, 50): list(meshwit.map(call, range(start, start + 50)))")
    assert server.posts == each_once(200)


@pytest.mark.parametrize("before", ["netrc.netrc()", "steps.read_credentials(item)", "os.listdir(os.environ['HOME'])"])
def test_an_attempt_that_is_lost_does_not_connect(shell, server, before):
    call = f"""
        try:
            {before}
        except OSError:
            pass
        steps.post(item)
        time.sleep(0.2)
    """
    run_program(shell, call, "list(meshwit.map(call, range(1, 25)))")
    assert server.posts == each_once(24)


@pytest.mark.parametrize("ending", ["raise ValueError(item)", "os._exit(3)", "import a_missing_module"])
def test_a_failure_after_a_connection_counts(shell, server, ending):
    main = """
        with meshwit.Executor() as executor:
            futures = [executor.submit(call, item) for item in range(1, 13)]
        assert all(future.exception() for future in futures)
    """
    run_program(shell, f"steps.post(item)\ntime.sleep(0.3)\n{ending}", main)
    assert server.posts == each_once(12)


@pytest.mark.parametrize("lost", [0, 1], ids=["caller", "worker"])
def test_packet_loss_repeats_nothing(shell, server, hosts, lost):
    program = start_program(shell, "steps.post(item)\ntime.sleep(1)", "list(meshwit.map(call, range(1, 21)))")
    wait_for(lambda: len(server.senders) == 2, "both devices post")
    with lose_packets(hosts[1][lost]):
        time.sleep(3)
    shell.finish(program)
    assert server.posts == each_once(20)


@pytest.mark.parametrize("where", ["", "'not home'"])
@pytest.mark.parametrize("steps", ["post,insert", "insert,post", "lock_file,post", "post,lock_server,append"])
def test_calls_that_lock_what_they_share_lose_nothing(make_shell, server, steps, where):
    shell = make_shell()
    shell(f"python calls.py stall,{steps} 12 {where}")
    results = read_results(shell)
    assert server.posts == each_once(12)
    assert server.counter + len(results["rows.db"]) + int(*results["count.txt"]) == 12


LOCKED_UPDATES = {
    "lock file": "steps.lock_file(item)",
    "file opened to read": "with open('log.txt') as file: fcntl.flock(file, fcntl.LOCK_EX); steps.update(item)",
    "the file itself": """
with open('count.txt', 'r+') as file:
    time.sleep(0.1); fcntl.lockf(file, fcntl.LOCK_EX); count = int(file.read())
    time.sleep(0.1); file.seek(0); file.write(f'{count + 1}\\n')""",
}


@pytest.mark.parametrize("update", LOCKED_UPDATES)
def test_a_lock_after_a_connection_excludes_the_calls_on_all_devices(shell, server, update):
    call = f"import fcntl\nsteps.request('/meet/4', str(item))\n{LOCKED_UPDATES[update]}"
    run_program(shell, call, "list(meshwit.map(call, range(1, 13)))")
    assert server.posts == each_once(12) and len(server.senders) == 2
    assert read_results(shell)["count.txt"] == [b"12"]


def test_a_name_that_is_created_before_connecting_excludes_other_calls(shell, server):
    call = """
        while True:
            try:
                open("lock", "x").close()
                break
            except FileExistsError:
                time.sleep(0.05)
        count = int(steps.request("/counter"))
        time.sleep(0.2)
        steps.request("/counter", str(count + 1))
        os.remove("lock")
    """
    run_program(shell, call, "list(meshwit.map(call, range(16)))")
    assert server.counter == 16


def test_a_connected_call_may_look_for_credentials_that_do_not_exist(shell, server):
    call = "steps.request('/meet/4', str(item))\nassert not os.path.exists(os.path.expanduser('~/_netrc'))"
    run_program(shell, call, "list(meshwit.map(call, range(1, 9)))")
    assert server.posts == each_once(8) and len(server.senders) == 2


def test_a_connected_call_may_leave_its_log_open(shell, server):
    call = """
        import logging
        steps.request('/meet/4', str(item))
        logging.basicConfig(filename="log.txt", format="%(message)s", force=True)
        logging.error(item)
    """
    run_program(shell, call, "list(meshwit.map(call, range(1, 13)))")
    assert server.posts == each_once(12)
    assert read_results(shell)["log.txt"] == sorted(map(str.encode, each_once(12)))


def test_the_sockets_of_an_earlier_job_do_not_count(make_shell, server):
    make_shell()("each --requires 'not home' 'sleep 0.3; echo' ::: 1 2")
    make_shell("copies")("python calls.py stall,insert,post 12")
    assert server.posts == each_once(12)


@pytest.mark.parametrize("crash", ["os._exit(1)", "os.abort()"])
def test_a_crash_does_not_apply_the_changes_of_earlier_calls_again(shell, crash):
    call = f"{crash} if item % 25 == 0 else steps.append(item)"
    main = """
        with meshwit.Executor(requires="not home") as executor:
            futures = [executor.submit(call, item) for item in range(1, 101)]
    """
    run_program(shell, call, main)
    assert read_results(shell)["log.txt"] == sorted(b"%d" % item for item in range(1, 101) if item % 25)


def is_view_server(process):
    return any(os.readlink(link) == "/dev/fuse" for link in Path(f"/proc/{process.pid}/fd").iterdir())


def is_worker_in_view(process):
    return os.readlink(f"/proc/{process.pid}/cwd").rpartition("/")[2].startswith("job")


@pytest.mark.parametrize("victim", ["view server", "worker process"])
@pytest.mark.parametrize("change", ["os.mkdir(f'out{item}')", "steps.append(item); open(f'out{item}', 'x').close()"])
def test_changes_are_applied_once_if_a_process_is_killed(make_shell, hosts, change, victim):
    shell, worker = make_shell(), hosts[1][1]
    main = """
        with meshwit.Executor(requires="not home") as executor:
            futures = {item: executor.submit(call, item) for item in range(1, 121)}
        print(*(item for item, future in futures.items() if not future.exception()))
    """
    program = start_program(shell, f"{change}\ntime.sleep(0.02)", main)
    for count in (10, 40, 70):
        wait_for(
            lambda count=count: len(list(shell.folder.glob("out*"))) >= count or program.poll() is not None, "outputs"
        )
        for process in psutil.Process(worker.peer.pid).children(recursive=True):
            with contextlib.suppress(psutil.Error, OSError):
                if is_view_server(process) if victim == "view server" else is_worker_in_view(process):
                    process.kill()
    succeeded = shell.finish(program).stdout.split()
    assert sorted(path.name for path in shell.folder.glob("out*")) == sorted(f"out{item}" for item in succeeded)
    assert read_results(shell)["log.txt"] == (sorted(map(str.encode, succeeded)) if "append" in change else [])
