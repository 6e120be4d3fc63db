"""`meshwit train` and the training examples, on hosts without a shared disk."""

import re
import shutil
import time
from importlib.util import find_spec

import pytest

from meshwit.client.training.process_group import choose_system
from meshwit.peer.control.views import PeerView
from tests.accounts import with_copies, with_view_and_copies
from tests.mesh.devices import ROOT, wait_for
from tests.netlab import require_netlab
from tests.patience import PATIENCE_S
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.long
EXAMPLES = ROOT / "examples" / "training"
COUNTING = """
import os, time, pathlib
rank, size, restart = (os.environ[name] for name in ("RANK", "WORLD_SIZE", "TORCHELASTIC_RESTART_COUNT"))
state = pathlib.Path("STATE".lower())
print("rank", rank, "of", size, "finds", state.exists() and state.stat().st_size, os.path.getsize("data/big"))
if restart == "0":
    if rank == "0":
        half = open("half", "wb", 0)
        half.write(b"x")
        state.write_bytes(bytes(2_000_000))
    time.sleep(600)
pathlib.Path("model").write_text("done")
"""


def needs(module):
    return pytest.mark.skipif(not find_spec(module), reason=f"needs {module}")


def test_a_failing_rank_fails_the_training(elsewhere):
    (elsewhere.folder / "t.py").write_text("import os, sys\nassert os.environ['RANK'] != sys.argv[2], 'on purpose'")
    done = elsewhere("meshwit train t.py -n 1", 1)
    assert "on purpose" in done.stdout and "rank 1 on d1 ended with exit code 1" in done.stderr
    assert "of 9999 processes" in elsewhere("meshwit train -n 9999 t.py", 1).stderr
    assert set(elsewhere.files()) == {"t.py"}


def test_group_restarts_from_checkpoint_after_device_loss(tmp_path):
    require_netlab()
    with own_devices(3, tmp_path) as made:
        shell = Shell(tmp_path / "work", made[0])
        (shell.folder / "t.py").write_text(COUNTING)
        process = shell.start("mkdir data; truncate -s 3000000 data/big; meshwit train --requires 'not home' t.py")
        wait_for((shell.folder / "state").exists, "the checkpoint arrives")
        first = re.search(r"processes at the start: 1 on d(\d)", shell.explain())[1]
        made[int(first)].kill()
        done = shell.finish(process)
        assert done.stdout.endswith("rank 0 of 1 finds 2000000 3000000\n")
        assert done.stderr.count("lost") == 1 and f"restarting the processes without d{first}" in done.stderr
        assert shell.files()["model"] == b"done" and "half" not in shell.files()


TORCHRUN = "GLOO_SOCKET_IFNAME=lo python -m torch.distributed.run --nproc-per-node 2 --master-port 29500"
NO_THREAD_REMAINS = f"""
import time
limit = time.monotonic() + {PATIENCE_S}
while len(threads := os.listdir("/proc/self/task")) > 1:  # Linux still lists a thread for a moment after it was joined
    assert time.monotonic() < limit, threads
    time.sleep(0.1)
"""


@pytest.mark.only_in("torch")
@needs("torch")
def test_a_torchrun_script_reaches_the_same_weights(elsewhere):
    shutil.copy(EXAMPLES / "ddp.py", elsewhere.folder)
    # A thread of PyTorch that outlives the example would abort it only now and then, so look for the thread itself.
    (elsewhere.folder / "checked.py").write_text((EXAMPLES / "ddp.py").read_text() + NO_THREAD_REMAINS)
    elsewhere(f"{TORCHRUN} checked.py")
    done = elsewhere("mv checkpoint.pt by-hand; meshwit train --cores 1 ddp.py && cmp checkpoint.pt by-hand")
    assert "1 on d0, 1 on d1" in done.stderr and "step 200 with 2 processes" in done.stdout


@needs("sklearn")
def test_averaging_survives_a_killed_device(tmp_path):
    require_netlab()
    with own_devices(3, tmp_path, "--slots", "1") as made:
        shell = Shell(tmp_path / "work", made[0])
        single = float(shell(f"python {EXAMPLES}/averaging.py --here").stdout.split()[-1])
        # A busy machine may end the example's steps before the other devices have loaded its libraries.
        shell(f"sed 's/while done < STEPS/while True/' {EXAMPLES}/averaging.py > endless.py")
        process = shell.start("exec python endless.py")
        next(line for line in process.stdout if int(line.split()[0]) > 25_000)
        made[1].kill()
        next(line for line in process.stdout if int(line.split()[0]) > 60_000)
        limit = time.monotonic() + PATIENCE_S
        while "d2" not in made[0].get("jobs")[0]["peers"]:
            assert next(process.stdout) and time.monotonic() < limit, "d2 gets no work"
        shared = float(next(process.stdout).split()[-1])
        process.terminate()
        shell.finish(process, None)
        assert shared >= single - 1 > 94


@needs("sklearn")
def test_the_search_finds_what_a_serial_one_finds(elsewhere):
    serial = elsewhere(f"""sed 's/"meshwit"/"sequential"/' {EXAMPLES}/search.py | python""").stdout
    assert elsewhere(f"python {EXAMPLES}/search.py").stdout == serial != ""


@with_view_and_copies
def test_the_last_checkpoint_of_a_failing_rank_comes_back(elsewhere):
    (elsewhere.folder / "t.py").write_text("with open('state', 'w') as file: file.write('saved')\nraise SystemExit(1)")
    elsewhere("meshwit train --requires 'not home' t.py", 1)
    assert elsewhere.files()["state"] == b"saved"


SHARDS = """
import json, os
settings = json.load(open("conf.json"))
folders = settings["data"], settings["out"], "EXTRA".lower()
print(*(sorted((name, os.path.getsize(f"{folder}/{name}")) for name in os.listdir(folder)) for folder in folders))
"""


@with_copies
def test_ranks_get_same_files_or_omissions_are_reported(elsewhere):
    (elsewhere.folder / "t.py").write_text(SHARDS)
    (elsewhere.folder / "conf.json").write_text('{"data": "my shards", "out": "runs/1"}')
    elsewhere("mkdir -p 'my shards' runs/1 extra; truncate -s 2000000 'my shards'/{0..3} runs/1/last.ckpt extra/a")
    elsewhere("echo > 'my shards/small'; truncate -s 2G huge; ln -s /usr outside")
    done = elsewhere("meshwit train t.py")
    assert done.stdout == elsewhere("python t.py").stdout * 2
    assert "d1 will not get huge, outside:" in done.stderr


WAITING = """
import os, pathlib, time
best, new, old = map(pathlib.Path, ("best.pt", "out/new.pt", "old.pt"))
if os.environ["RANK"] == "{writer}":
    best.write_text("better")
    new.parent.mkdir()
    new.write_bytes(bytes(2_000_000))
    old.unlink()
for _ in range(600):
    if (found := (best.read_text(), new.exists(), old.exists())) == ("better", True, False):
        break
    time.sleep(0.1)
print(*found)
"""
BARRIER = """
import os, torch, torch.distributed as group
group.init_process_group("gloo")
for epoch in range(6):
    if group.get_rank() == epoch % 2:
        torch.save(epoch, "best.pt")
    group.barrier()
    assert torch.load("best.pt") == epoch
    group.barrier()
group.destroy_process_group()
"""


@pytest.mark.parametrize("writer", [0, 1])
@with_view_and_copies
def test_the_files_of_one_rank_reach_the_others(elsewhere, writer):
    (elsewhere.folder / "t.py").write_text(WAITING.format(writer=writer))
    assert elsewhere("echo -n worse | tee best.pt > old.pt; meshwit train t.py").stdout == "better True False\n" * 2
    assert set(elsewhere.files()) == {"t.py", "best.pt", "out", "out/new.pt"}


@pytest.mark.only_in("torch")
@needs("torch")
@with_view_and_copies
def test_a_barrier_orders_files_as_under_torchrun(elsewhere):
    (elsewhere.folder / "t.py").write_text(BARRIER)
    assert "1 on d0, 1 on d1" in elsewhere("meshwit train t.py").stderr
    assert set(elsewhere.files()) == {"t.py", "best.pt"}


COLLECTIVES = """
import os, socket, time
def connect():
    address = os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"])
    while os.environ["RANK"] == "1":
        try:
            return socket.create_connection(address)
        except OSError:
            time.sleep(0.1)
    return socket.create_server(address).accept()[0]
link = connect()
def barrier():
    link.sendall(b"x"), link.recv(1)
"""
ROUNDS = """
import os, pathlib
from torch.distributed.distributed_c10d import barrier
rank, file = int(os.environ["RANK"]), pathlib.Path(os.environ["WRITTEN"])
file.parent.mkdir(exist_ok=True, parents=True)
{first}
barrier(), barrier()
for epoch in range(4):
    if rank == epoch % 2:
        file.write_text(f"epoch {{epoch}}")
    barrier()
    assert file.read_text() == f"epoch {{epoch}}"
    barrier()
assert rank == 0 or not os.path.exists(".s" + "ecret")
"""


@pytest.mark.parametrize(
    ("name", "first", "others", "conflicts"),
    [
        ("state", "file.write_text('start')", 0, []),
        ("state", "barrier(); file.write_text(str(rank))", 0, None),
        (".done", "", 0, []),
        (".cache/run/best", "", 0, []),
        ("out/run/best", "", 100_100, []),
    ],
)
@with_copies
def test_every_file_is_current_after_a_barrier(elsewhere, name, first, others, conflicts):
    elsewhere("mkdir -p torch/distributed data; touch torch/{,distributed/}__init__.py .secret")
    elsewhere(f"cd data; seq {others} | xargs -r touch; sleep {3 * bool(others)}")
    (elsewhere.folder / "torch/distributed/distributed_c10d.py").write_text(COLLECTIVES)
    (elsewhere.folder / "t.py").write_text(ROUNDS.format(first=first))
    assert "1 on d0, 1 on d1" in elsewhere(f"WRITTEN={name} meshwit train t.py").stderr
    assert (elsewhere.folder / name).read_text() == "epoch 3"
    saved = [file.read_text() for file in elsewhere.folder.glob("*.conflict-*")]
    assert saved in ([[], ["1"]] if conflicts is None else [conflicts])


def test_each_declared_gpu_gets_a_process(tmp_path):
    require_netlab()
    with own_devices(1, tmp_path, "--slots", "4", "--resource", "gpu=3") as (device,):
        shell = Shell(tmp_path / "work", device)
        (shell.folder / "t.py").write_text("import os\nos.write(1, os.environ['WORLD_SIZE'].encode() + b'\\n')")
        assert shell("meshwit train --gpus 1 t.py").stdout == "3\n" * 3


@pytest.mark.parametrize(("processes", "expected"), [(0, "macos"), (2, "macos"), (3, "linux")])
def test_a_group_has_one_operating_system(processes, expected):
    described = ("linux", 1, 2), ("macos", 5, 2), ("linux", 1, 2), ("windows", 3, 2)
    devices = [PeerView(capabilities={"os": system}, score=score, slots=slots) for system, score, slots in described]
    assert choose_system(devices, lambda device: device.slots, processes) == expected
