"""The rule for activities, and where a device is lost or is the only other one with a GPU."""

import pytest

from tests.mesh.devices import wait_for
from tests.once.counting_server import serve_counts
from tests.once.jobs import each_once, fill_folder, read_results
from tests.programs.hosts import Shell, permanent_folder, separate_hosts

pytestmark = pytest.mark.long
CONTROLLER = '''
import time, urllib.request
from meshwit.plugins import Controller, Int, String, activity

class Upload(Controller):
    """Posts numbers."""

    @activity
    def Send(self, url: String, item: Int) -> Int:
        """Post a number. Some are slow, and some fail."""
        urllib.request.urlopen(url, str(item).encode()).close()
        time.sleep(3 if item % 30 == 0 else 0.05)
        return 1 // (item <= 60 or item % 2)
'''
CALLS = """
import meshwit, os, steps, sys, time

def call(item):
    {}

if __name__ == "__main__":
    with meshwit.Executor({}) as executor:
        futures = [executor.submit(call, item) for item in range(1, {} + 1)]
    print(sum(bool(future.exception()) for future in futures))
"""


def test_the_activity_of_a_controller_runs_once():
    with permanent_folder() as folder:
        (folder / "upload.py").write_text(CONTROLLER)
        (about := folder / "upload-1.0.dist-info").mkdir()
        (about / "METADATA").write_text("Metadata-Version: 2.1\nName: upload\nVersion: 1.0\n")
        (about / "entry_points.txt").write_text("[meshwit.controllers]\nupload = upload:Upload\n")
        hosts = separate_hosts(2, "--slots", "2", variables={"PYTHONPATH": str(folder)})
        with hosts as (work, made), serve_counts(made[0]) as server:
            for start in (1, 31, 61):
                items = f'n in Int.Range({start}, {start + 30}), ProcessingOptions(OnError: "Skip")'
                step = f'Grid.ForEach({items}) => Upload.Send("{server.url}", n)'
                (work / "job.wit").write_text(f"Job:Once() {{ IntCollection:sent = {step}; }}")
                Shell(work, made[0])("meshwit run job.wit", None)
    assert server.posts == each_once(90) and len(server.senders) == 2


@pytest.mark.parametrize("files", ["on", "off"])
def test_a_lost_device_does_not_apply_changes_twice(files):
    with separate_hosts(2, "--slots", "2") as (work, made), serve_counts(made[0]) as server:
        shell = fill_folder(Shell(work, made[0], variables={"MESHWIT_FILE_VIEW": files}), server)
        call = "time.sleep(0.05); steps.append(item); open(f'on-{os.getuid()}', 'a').close()"
        (work / "main.py").write_text(CALLS.format(call, "", 300))
        program = shell.start("python main.py")
        wait_for(lambda: len(list(work.glob("on-*"))) == 2 or program.poll() is not None, "both devices work")
        made[1].kill()
        assert shell.finish(program).stdout == "0\n"
        assert read_results(shell)["log.txt"] == sorted(map(str.encode, each_once(300)))


def test_a_job_names_the_connected_items_of_a_lost_device():
    with separate_hosts(2, "--slots", "2") as (work, made), serve_counts(made[0]) as server:
        shell = fill_folder(Shell(work, made[0]), server)
        job = shell.start("each 'curl -sS -d {} $URL/meet/5' ::: a b c d e")
        assert server.await_posts(4)
        lost = server.senders[made[1].host.address]
        made[1].kill()
        errors = shell.finish(job).stderr
    assert server.posts == {item: 1 + (item in lost) for item in "abcde"}
    [named] = [line.rpartition(": ")[2] for line in errors.splitlines() if "had connected" in line]
    assert sorted(named.split(", ")) == sorted(lost)


@pytest.mark.parametrize("options", ["gpus=1, retries=0", "gpus=1", "requires='not home'"])
def test_a_call_that_raises_starts_once_if_the_caller_cannot_judge_it(options):
    with separate_hosts(3, "--slots", "1", "--resource", "gpu=1") as (work, made), serve_counts(made[0]) as server:
        shell = fill_folder(Shell(work, made[0]), server)
        (work / "main.py").write_text(CALLS.format("print('start', flush=True); time.sleep(1); 1 / 0", options, 4))
        done = shell("python main.py")
    assert (done.stdout + done.stderr).count("start\n") == 4 and done.stdout.endswith("4\n")
