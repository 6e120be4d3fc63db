"""Task programs: worker processes get the controllers of the activities that a step names, and nothing a stranger
chose."""

from typing import Any

import pytest

from meshwit.codec import Codec
from meshwit.peer.protocol.tasks import OpenStep
from meshwit.peer.worker.step_admission import LeaderStanding, StepAdmission, StepRefusedError
from meshwit.plugins.collections.maps import Maps
from meshwit.plugins.registry import Registry
from meshwit.plugins.variables import Variables
from tests.peer.worker.lab import Lab

CODEC = Codec([])
REGISTRY = Registry([Variables(), Lab()])
OWN, OTHER = LeaderStanding(own=True, led_here=True), LeaderStanding()
SHARED = {"a" * 64: b"shared"}


def programs(**more: Any) -> StepAdmission:
    """Programs of a device with the controllers of these tests."""
    fields: dict[str, Any] = {"software": {"tests": "1.0"}, "functions": ["math"], "pickles": False}
    return StepAdmission(CODEC, REGISTRY, bytes_of=SHARED.__getitem__, **(fields | more))


def opened(task: object, **more: Any) -> OpenStep:
    """A step that calls a task."""
    return OpenStep(1, "job", bytes(CODEC.encode({"task": task, "captured": []})[0]), **more)


def call(name: str) -> list[object]:
    return ["invoke", name, 0, [["constant", 1, "Int"]], "Int"]


def test_program_lists_its_controllers():
    program = programs().make(opened(call("Lab.Anything")), [], OTHER)
    assert program.activity == "Lab.Anything"
    assert set(program.fields["controllers"]) >= {REGISTRY.owners["Lab.Anything"], REGISTRY.owners["type Int"]}


def test_map_literal_needs_map_controller():
    """`Map` is a type and an activity."""
    registry = Registry([Variables(), Maps()])
    job = ["job", "One", "Job:One() { Return(Map(k: 1)); }", [], None, ["Int", "Map"], "Object"]
    made = StepAdmission(CODEC, registry, {}, [], False, SHARED.__getitem__).make(opened(job), [], OWN)
    assert registry.owners["Map"] in made.fields["controllers"]


def test_attack_rights_of_own_jobs_are_not_granted_to_others():
    step = opened(call("Lab.Anything"), roots=["/"], any_function=True)
    own = programs().make(step, [], OWN).fields
    other = programs().make(step, [], OTHER).fields
    assert (own["roots"], own["functions"], own["pickles"]) == (["/"], None, True)
    assert (other["roots"], other["functions"], other["pickles"]) == ([], ["math"], False)


def test_same_owner_gets_functions_but_no_folders():
    step = opened(call("Lab.Anything"), roots=["/"], any_function=True)
    granted = programs().make(step, [], LeaderStanding(same_person=True)).fields
    assert (granted["roots"], granted["functions"], granted["pickles"]) == ([], None, True)
    unasked = programs().make(opened(call("Lab.Anything")), [], LeaderStanding(same_person=True)).fields
    assert (unasked["functions"], unasked["pickles"]) == (["math"], False), "a script asks for no such right"


def test_local_activities_run_for_own_jobs_only():
    assert programs().make(opened(call("Lab.Own")), [], OWN).activity == "Lab.Own"
    with pytest.raises(StepRefusedError, match="only on the device that leads the job"):
        programs().make(opened(call("Lab.Own")), [], OTHER)


@pytest.mark.parametrize(
    "task", [None, "invoke", [], ["invoke", "Lab.Anything", 0], [call("Lab.Own")], call("os.system")]
)
def test_attack_a_malformed_task_is_refused(task):
    with pytest.raises(StepRefusedError):
        programs().make(opened(task), [], OTHER)


def test_a_step_that_needs_another_build_is_refused():
    admission, task, software = programs(builds={"tests": "aaa"}), call("Lab.Anything"), {"tests": "1.0"}
    for builds in ({}, {"tests": "aaa"}):
        assert admission.make(opened(task, software=software, builds=builds), [], OWN).activity == "Lab.Anything"
    with pytest.raises(StepRefusedError, match="has another build of tests"):
        admission.make(opened(task, software=software, builds={"tests": "bbb"}), [], OWN)


def test_a_step_that_needs_other_software_is_refused():
    with pytest.raises(StepRefusedError, match=r"has tests 1\.0"):
        programs().make(opened(call("Lab.Anything"), software={"tests": "2.0"}), [], OWN)


def test_attack_shared_buffers_beyond_the_message_are_refused():
    with pytest.raises(StepRefusedError):
        programs().make(opened(call("Lab.Anything"), shared={7: ("a" * 64, 6)}), [], OTHER)
