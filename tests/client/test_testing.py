"""What authors of controllers get: records, programs, progress, small activities, and tests with `meshwit.testing`."""

import subprocess
import sys
import time

import pytest

import meshwit
from meshwit.events import LanesChanged
from meshwit.plugins import (
    Blob,
    Context,
    Controller,
    Double,
    Int,
    ScriptRecord,
    String,
    activity,
    requires_program,
)
from meshwit.testing import context_in, scripts_with
from tests.portability import needs_posix

pytestmark = pytest.mark.processes


class Reel(ScriptRecord):
    """Where a shot is."""

    number: Int = 1


class Shot(ScriptRecord):
    """A shot of a film."""

    title: String
    frames: Int
    frame_rate: Double = 24.0
    reel: Reel | None = None


class Shots(Controller):
    """Shots of a film."""

    @activity(inline=True)
    def Seconds(self, shot: Shot) -> Double:
        """How long it lasts."""
        return shot.frames / shot.frame_rate

    @activity
    def Cut(self, shots: list[Shot], frames: Int) -> list[Shot]:
        """The shots, none longer than so many frames."""
        return [Shot(one.title, min(one.frames, frames), one.frame_rate, one.reel) for one in shots]


class Reels(Controller):
    """Another controller with the same records."""

    @activity
    def Last(self, shots: list[Shot]) -> Shot:
        """The last shot."""
        return shots[-1]


class Programs(Controller):
    """Uses programs of the device."""

    @activity
    def Upper(self, context: Context, text: String) -> String:
        """The text in capitals."""
        return context.run(["tr", "a-z", "A-Z"], text)

    @requires_program("sh")
    @activity
    def Complain(self, context: Context) -> String:
        """Fails."""
        return context.run(["sh", "-c", "echo no paint >&2; exit 3"])

    @requires_program("no-such-program")
    @activity
    def Never(self) -> Int:
        """Runs nowhere."""
        return 1

    @activity
    def Return(self, context: Context, number: Int) -> Int:
        """The number, by way of a file."""
        file = context.scratch / "number"
        file.write_text(str(number))
        time.sleep(0.02)
        return int(file.read_text())

    @activity
    def Leave(self, context: Context, content: Blob) -> Int:
        """Has a program copy a file to the folder; returns the bytes that lie there then."""
        copy = "import shutil, sys, uuid; shutil.copyfile(sys.argv[1], uuid.uuid4().hex)"
        context.run([sys.executable, "-c", copy, content])
        return sum(each.stat().st_size for each in context.scratch.iterdir())

    @activity
    def Wait(self, context: Context) -> Int:
        """Tells how far it is until somebody has seen it."""
        context.progress(0.4)
        time.sleep(1)
        return 1


scripts = scripts_with(Shots, Reels, Programs, workers=3)


def test_a_record_needs_one_declaration(scripts):
    assert scripts.value('Shots.Seconds(Shot("arrival", 48))') == 2.0
    assert scripts.value('Shot("arrival", 48, reel: Reel(3)).Reel.Number') == 3
    cut = scripts.value('Shots.Cut([Shot("arrival", 48), Shot("end", 9)], 20)')
    assert cut == [Shot("arrival", 20), Shot("end", 9)]
    assert scripts.value('Reels.Last([Shot("arrival", 48)]).Title') == "arrival"


def test_a_record_can_be_a_parameter(scripts):
    script = "Job:Main(ShotCollection:shots) { Return(Shots.Seconds(shots[0])); }"
    assert scripts.run(script, shots=[{"title": "arrival", "frames": 12}]).returned == [0.5]


@needs_posix("tr")
def test_program_errors_are_reported(scripts):
    assert scripts.value('Programs.Upper("wit")') == "WIT"
    with pytest.raises(AssertionError, match="sh ended with code 3: no paint"):
        scripts.value("Programs.Complain()")
    with pytest.raises(AssertionError, match="no-such-program"):
        scripts.value("Programs.Never()")


def test_temporary_files_are_per_task(scripts):
    script = "Job:Main() { Return(Grid.ForEach(n in Int.Range(0, 60)) => Programs.Return(n)); }"
    assert scripts.run(script).returned == [list(range(60))]


def test_calls_do_not_share_files(scripts):
    script = 'Job:Main() { Return(Grid.ForEach(n in Int.Range(0, 6)) => Programs.Leave(Blob("four"))); }'
    assert scripts.run(script).returned == [[4] * 6]


def test_activity_reports_progress(scripts):
    fractions = []

    def note(event):
        if isinstance(event, LanesChanged):
            fractions.extend(lane.fraction for lane in event.lanes if lane.activity == "Programs.Wait")

    program = meshwit.compile("Job:Main() { Return(Programs.Wait()); }", registry=scripts.registry)
    while 0.4 not in fractions:
        assert scripts.session.start(program, on_event=note).result().state == "completed"


def test_excess_progress_warns_and_is_clamped(tmp_path):
    reported = []
    context = Context(None, [], tmp_path, progress=reported.append)
    for fraction in (0, 0.5, 1):
        context.progress(fraction)
    with pytest.warns(UserWarning, match="from 0 to 1, not 40"):
        context.progress(40)
    context.progress(-1)  # a second warning would be an error
    context.progress(float("nan"))
    assert reported == [0, 0.5, 1, 1, 0, 0]


@needs_posix("tr")
def test_context_method_is_directly_callable(tmp_path):
    context = context_in(tmp_path)
    assert Programs().Upper(context, "wit") == "WIT"
    assert context.inside_roots("notes.txt") == tmp_path / "notes.txt"
    assert context.blobs.put(b"wit").size == 3


FORGETFUL = """
from typing import Annotated
from meshwit.plugins import Controller, Int, Script, activity
from meshwit.testing import scripts_with

class Forgetful(Controller):
    @activity
    def Half(self, amount: Annotated[int, Script("Money")]) -> Int:
        return amount // 2

scripts = scripts_with(Forgetful)

def test_half(scripts):
    assert scripts.value("1") == 1
"""


def test_invalid_controller_fails_before_first_test(tmp_path):
    (tmp_path / "test_forgetful.py").write_text(FORGETFUL)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", str(tmp_path)], capture_output=True, text=True
    )
    assert "TypeError: Forgetful.Half of test_forgetful:Forgetful cannot be called: no controller" in done.stdout
    assert "put it into `types`" in done.stdout


def test_a_failed_expression_fails_the_test(scripts):
    with pytest.raises(AssertionError, match="zero"):
        scripts.value("1 / (1 - 1)")
