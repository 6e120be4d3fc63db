"""A job's calls go to the devices that can run them, although the leader cannot, or no device can run all."""

import itertools
import random
from pathlib import Path

import msgspec
import pytest

import meshwit
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.interpreter import Interpreter, InterpreterState
from meshwit.lang.runtime.missing_modules import find_missing_modules
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.control.job_views import TypedScript
from meshwit.peer.jobs.dashboard_scripts import check_typed_script
from meshwit.peer.leader.effects import PrepareStep
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.steps.call_layout import choose_layout, explain_unleadable
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.plugins import Context, Controller, Double, Int, String, activity
from meshwit.plugins.grid import Grid
from meshwit.plugins.registry import Registry
from meshwit.plugins.special import Special
from meshwit.plugins.variables import Variables


class Lab(Controller):
    @activity(requires="site == 'lab'")
    def Inside(self, number: Int) -> Int:
        return number

    @activity(requires="not site")
    def Outside(self, number: Int) -> Int:
        return number

    @activity(gpus=1)
    def Train(self, number: Int) -> Int:
        return number

    @activity(resources={"dongle": 1})
    def Solve(self, number: Int) -> Int:
        return number

    @activity(resources={"microscope": 1})
    def Look(self, number: Int) -> Int:
        return number

    @activity(local=True, reads="path", requires="not site")
    def Load(self, context: Context, path: String) -> Int:
        return 0

    @activity
    def Noise(self, number: Int) -> Double:
        source = random.Random(number)
        return source.uniform(-1, 1) * 10 ** source.randrange(12)


class Net(Controller):
    modules = ("no_such_framework",)

    @activity
    def Infer(self, number: Int) -> Int:
        return number

    @activity(inline=True)
    def Scale(self, number: Int) -> Int:
        return number

    @activity(light=True, operator="%")
    def Match(self, left: String, right: String) -> Int:
        return 0

    @activity(local=True, reads="path", computes=True)
    def Label(self, context: Context, path: String) -> String:
        return path

    @activity(local=True, effect=True, deferrable=True)
    def Save(self, context: Context, number: Int, path: String) -> None:
        Path(path).touch()


REGISTRY = Registry([Variables(), Special(), Grid(), Lab(), Net()])
OWNERS = {name: ControllerVersion(reference, "1") for name, reference in REGISTRY.owners.items()}
NET = REGISTRY.owners["Net.Infer"]
ALL = dict.fromkeys(REGISTRY.controllers, "1")
LAPTOP = WorkerPeer(
    PeerId("laptop"), "laptop", 2, {"resource.dongle": 1}, {each: "1" for each in ALL if each != NET}, home=True
)
SERVER = WorkerPeer(PeerId("server"), "server", 2, {"site": "lab", "resource.gpu": 1}, ALL)
WORKSTATION = WorkerPeer(PeerId("workstation"), "workstation", 2, {"resource.gpu": 1, "resource.dongle": 1}, ALL)


def compile_job(body):
    text = f"Job:Main() {{ {body} }}\nJob:Called(Int:i) {{ Return(Net.Infer(i)); }}"
    return compile_script(text, REGISTRY.offer)


def lay_out(body, *workers):
    script = compile_job(body)
    return script.with_layout(choose_layout(script, "Main", workers, OWNERS, StepSettings()))


def lead(script, *workers):
    leader = JobLeader(script, "Main", [], workers=workers, numbers=itertools.count(1), owners=OWNERS)
    return leader, [each for each in leader.start(0.0) if isinstance(each, PrepareStep)]


def list_first_commands(script):
    return [type(each) for each in Interpreter(script, "Main", []).advance() if hasattr(each, "path")]


# --- modules -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("body", "needs_leader"),
    [
        ("Return(Net.Infer(1));", False),
        ("Return(Net.Scale(1));", False),
        ('Return("a" % "b");', False),
        ("Return(Grid.Sum(i in [1]) => Called(i));", False),
        ('Return(Grid.ForEach(p in ["a"]) => Net.Label(p));', False),
        ('Return(Net.Label("a"));', False),
        ('Grid.ForEach(p in ["a"]) => Net.Save(Lab.Inside(1), p);', True),
    ],
)
def test_modules_are_needed_where_the_call_runs(body, needs_leader):
    script = compile_job(body)
    (error,) = find_missing_modules(script, (), "Main")
    assert (error.code, error.help) == ("WIT405", "pip install no_such_framework")
    assert bool(find_missing_modules(script, {NET}, "Main")) is needs_leader


def test_job_that_does_not_run_needs_no_modules():
    with meshwit.Session(workers=1, registry=REGISTRY) as session:
        text = compile_job("Return(1);").text
        assert session.run(text).returned == [1]
        with pytest.raises(meshwit.ScriptError, match="WIT405"):
            session.run(text, 1, job="Called")


def test_dashboard_counts_the_controllers_of_other_devices():
    asked = TypedScript(compile_job("").text)
    assert [each["code"] for each in check_typed_script(asked, REGISTRY.offer).diagnostics] == ["WIT405"]
    assert check_typed_script(asked, REGISTRY.offer, {NET}).diagnostics == []


@pytest.mark.parametrize("call", ["Net.Scale(1)", '"a" % "b"'])
def test_leader_without_modules_sends_quick_calls(call):
    script = lay_out(f"Return({call});", LAPTOP, SERVER)
    assert len(lead(script, LAPTOP, SERVER)[1]) == 1
    assert explain_unleadable(script, "Main") == ""
    assert "no_such_framework" in explain_unleadable(script.with_layout(ir.USUAL_LAYOUT), "Main")


def test_step_waits_for_the_device_with_its_modules():
    leader, _ = lead(lay_out("Return(Net.Infer(1));", LAPTOP, SERVER), LAPTOP)
    leader.tick(1.0)
    assert leader.state is JobState.RUNNING and "pip install no_such_framework" in leader.why_waiting()
    leader.worker_joined(SERVER, 2.0)
    assert [list(step.workers) for step in leader.list_steps()] == [["server"]]


# --- nested calls ------------------------------------------------------------------------------------------------

CONFLICTS = [
    "Lab.Outside(Lab.Inside(i))",
    "Lab.Solve(Lab.Train(i))",
    "Lab.Solve(i) + Net.Infer(i)",
    "Lab.Solve(Net.Scale(i))",
    "Lab.Solve(Called(i))",
    'Lab.Train(Lab.Load("" + i))',
    'Net.Label("" + i) + Lab.Solve(i)',
]


@pytest.mark.parametrize("step", ["Grid.ForEach", "Grid.Sum"])
@pytest.mark.parametrize("call", CONFLICTS)
def test_step_is_split_only_without_a_device_for_all_calls(step, call):
    body = f"Return({step}(i in [1, 2]) => {call});"
    assert list_first_commands(lay_out(body, LAPTOP, SERVER)) == [CallCommand, CallCommand]
    if "Inside" not in call:
        assert list_first_commands(lay_out(body, LAPTOP, SERVER, WORKSTATION)) == [StepCommand]


def test_idle_cluster_keeps_a_step_whole():
    laptop = msgspec.structs.replace(LAPTOP, clusters=(WORKSTATION,))
    assert lay_out("Grid.ForEach(i in [1]) => Lab.Solve(Lab.Train(i));", laptop, SERVER).layout == ir.USUAL_LAYOUT


def test_split_calls_obey_the_options_of_their_step():
    options = 'ProcessingOptions("Queued", Requires: "mine", TimeLimit: 7)'
    script = lay_out(f"Grid.ForEach(i in [1], {options}) => Lab.Solve(Lab.Train(i));", LAPTOP, SERVER)
    assert lead(script, LAPTOP, SERVER)[0].failure.activity == "Lab.Train"
    (prepared,) = lead(script, LAPTOP, msgspec.structs.replace(SERVER, own=True))[1]
    assert prepared.settings.timeout_s == 7


@pytest.mark.processes
def test_split_sum_is_rounded_like_a_whole_one():
    text = "Job:Main() { Return(Grid.Sum(i in Int.Range(0, 2500)) => Lab.Noise(i)); }"
    script = compile_script(text, REGISTRY.offer)
    with meshwit.Session(workers=1, registry=REGISTRY) as session:
        whole = session.run(script).returned
    split = Interpreter(script.with_layout(ir.CallLayout(split_steps=(text.index("Grid"),))), "Main", [])
    while split.state is InterpreterState.RUNNING:
        for command in split.advance():
            assert not isinstance(command, StepCommand)
            if isinstance(command, CallCommand):
                split.answer(command.path, Lab().Noise(*command.arguments), None)
    assert list(split.returned) == whole


@pytest.mark.parametrize("call", ["Lab.Inside(Lab.Look(i))", "Lab.Look(Lab.Inside(i))"])
def test_only_the_call_without_a_device_is_blamed(call):
    leader, _ = lead(lay_out(f"Grid.ForEach(i in [1]) => {call};", LAPTOP, SERVER), LAPTOP, SERVER)
    assert leader.failure.message.startswith("no peer can run `Lab.Look`")
    assert "microscope" in leader.failure.message and "site" not in leader.failure.message


def test_conflict_after_the_start_names_each_call():
    script = lay_out("Grid.ForEach(i in [1]) => Lab.Solve(Lab.Train(i));", LAPTOP, SERVER, WORKSTATION)
    message = lead(script, LAPTOP, SERVER)[0].failure.message
    assert "`Lab.Solve` runs on laptop" in message and "`Lab.Train` runs on server" in message


def test_a_step_that_lacks_a_device_because_of_its_version_says_so():
    outdated = msgspec.structs.replace(LAPTOP, id=PeerId("desk"), name="desk", home=False)
    outdated = msgspec.structs.replace(
        outdated, controllers=LAPTOP.controllers | {OWNERS["Lab.Outside"].reference: "2"}
    )
    home = msgspec.structs.replace(SERVER, home=True)
    leader, _ = lead(
        lay_out("Return(Grid.ForEach(i in [1]) => Net.Infer(Lab.Outside(i)));", home, outdated), home, outdated
    )
    assert "desk has test_call_layout 2, the job wants 1" in leader.failure.message
    assert "meshwit install" in leader.failure.message
