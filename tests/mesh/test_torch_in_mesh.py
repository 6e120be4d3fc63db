"""Tensors and models of torch on two devices. One program serves all tests, since torch is slow to import."""

import json
import subprocess
import sys

import pytest

from meshwit.lazy import is_installed
from tests.mesh.devices import devices, open_mesh, wait_for
from tests.netlab import require_netlab

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not is_installed("torch"), reason="torch is not installed"),
    pytest.mark.only_in("torch"),
]
PROGRAM = """
import copy, json, joblib, meshwit, torch

class Net(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.layers = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.BatchNorm1d(8), torch.nn.Linear(8, 1))

    def forward(self, x):
        return self.layers(x)

NET, X = Net(), torch.rand(16, 4)

def train(net):
    optimizer = torch.optim.SGD(net.parameters(), 0.1)
    for batch in torch.utils.data.DataLoader(X, 8, num_workers=1):
        optimizer.zero_grad()
        net(batch).square().mean().backward()
        optimizer.step()
    return net

def error_of(call):
    try:
        call()
    except Exception as error:
        return str(error)

def elsewhere(**options):
    return meshwit.Executor(1, requires='peer == "d1"', **options)

found = {}
with elsewhere() as executor:
    found["plain"] = executor.submit(abs, -1).result()
    tensors = [X, X.T, X[3], X.bfloat16(), torch.arange(500_000), torch.empty(0)]
    found["tensors"] = [torch.equal(-a, b) for a, b in zip(tensors, executor.map(torch.neg, tensors))]
    trained = executor.submit(train, NET).result()
    found["models"] = [
        type(trained) is Net,
        torch.allclose(executor.submit(NET, X).result(), NET(X), atol=1e-5),
        torch.allclose(executor.submit(lambda: NET(X)).result(), NET(X), atol=1e-5),
    ]
    found["threads"] = executor.submit(torch.get_num_threads).result()
    shared = torch.zeros(12).share_memory_()
    meshwit.register_joblib()
    found["shared"] = [*map(error_of, [
        executor.submit(torch.sum, shared).result,
        executor.submit(lambda: shared.sum()).result,
        executor.submit(train, Net().share_memory()).result,
        lambda: elsewhere(initializer=id, initargs=(shared,)).submit(int).result(),
        lambda: joblib.Parallel(2, backend="meshwit")([joblib.delayed(len)(shared)]),
    ])]
    found["clone"] = executor.submit(len, shared.clone()).result()
    executor.submit(lambda: torch.manual_seed(7).initial_seed()).result()
with elsewhere() as executor:
    found["seed"] = executor.submit(torch.initial_seed).result()
with elsewhere() as executor:
    def settings():
        return str(torch.ones(1).dtype), torch.is_grad_enabled(), torch.are_deterministic_algorithms_enabled()
    torch.set_default_dtype(torch.float64)
    torch.use_deterministic_algorithms(True)
    with torch.no_grad():
        found["settings"] = [executor.submit(settings).result()]
    torch.set_default_dtype(torch.float32)
    found["settings"].append(executor.submit(settings).result())
# This comes last because a `DataLoader` moves X to shared memory, unless it forks.
found["models"].append(torch.allclose(trained(X), train(copy.deepcopy(NET))(X), atol=1e-5))
print(json.dumps(found))
"""


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    require_netlab()
    with devices(2, tmp_path_factory.mktemp("torch")) as (_, (home, other)):
        open_mesh([home, other], "--slots", "1")
        home.run_ok("mine", "d1")
        other.run_ok("mine", "d0")
        wait_for(lambda: home.peers()["d1"]["own"] and other.peers()["d0"]["own"], "one person has both", home, other)
        process = home.popen(
            [sys.executable, "-c", PROGRAM],
            env=home.environment,
            cwd=home.folder,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        out, err = process.communicate(timeout=300)
    assert process.returncode == 0, err
    return json.loads(out)


def test_calls_work_after_importing_torch(found):
    assert found["plain"] == 1


def test_tensors_are_sent_and_returned(found):
    assert found["tensors"] == [True] * 6


def test_models_are_trained_and_evaluated_on_one_thread(found):
    assert (found["models"], found["threads"]) == ([True] * 4, 1)


def test_shared_tensors_are_refused(found):
    assert all("is in shared memory" in str(error) for error in found["shared"]), found["shared"]
    assert found["clone"] == 12


def test_a_seed_does_not_reach_the_next_executor(found):
    assert found["seed"] != 7


def test_torch_settings_reach_tasks(found):
    assert found["settings"] == [["torch.float64", False, True], ["torch.float32", True, True]]
