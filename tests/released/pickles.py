"""Saves public objects with the meshwit that runs this script, or loads and checks those of another.

python pickles.py save FILE SURFACE
python pickles.py check FILE
"""

import contextlib
import inspect
import lzma
import pickle
import pkgutil
import re
import sys
from pathlib import Path

import cloudpickle

import meshwit
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry, load_controller

SCRIPT = """
Job:Main(Int:n)
{
    String:text = "a" + "b";
    TimeSpan:pause = TimeSpan(0, 1, 30);
    Color:red = Color(255, 0, 0);
    If(n > 1) { Return(Int.Range(0, n).Count + 1, text); }
}
"""
CONTROLLER = '''
from meshwit.plugins import Controller, Int, activity


class Maths(Controller):
    """A controller that is not installed."""

    @activity(inline=True)
    def Triple(self, n: Int) -> Int:
        """Multiplies by three."""
        return 3 * n
'''


def make_registry() -> Registry:
    return Registry([*installed().controllers.values(), load_controller("user_maths:Maths")])


def compile_book() -> list[meshwit.Program]:
    """Compile those examples of the language that this release accepts, for the internal names that they reach."""
    programs = []
    for chapter in sorted((Path(__file__).parents[1] / "lang" / "book").glob("*.wit")):
        for example in re.split(r"(?m)^~--- .*", chapter.read_text(encoding="utf-8"))[1:]:
            if "~ error" not in example:
                with contextlib.suppress(meshwit.ScriptError):
                    programs.append(meshwit.compile(example))
    return programs


def find_public_names(surface: Path) -> dict[str, object]:
    """Return the classes and functions in a release's `python_api.txt`, which users' functions may refer to."""
    found = {}
    for name in set(re.findall(r"(?m)^[\w.:]+", surface.read_text(encoding="utf-8"))):
        with contextlib.suppress(AttributeError):
            value = pkgutil.resolve_name(name)
            if name.startswith("meshwit.aio."):  # these are pickled by value
                continue
            if (inspect.isclass(value) or inspect.isfunction(value)) and "." not in value.__qualname__:
                found[name] = value
    return found


def save(file: Path, surface: Path) -> None:
    saved = {
        "script": meshwit.compile(SCRIPT, "saved.wit"),
        "custom": meshwit.compile("Job:Main() { Return(Maths.Triple(14)); }", registry=make_registry()),
        "book": compile_book(),
        "names": find_public_names(surface),
        "outcome": meshwit.run(SCRIPT, 3),
        "failure": meshwit.run("Job:Main(Int:n) { Return(1 / n); }", 0),
        "errors": [meshwit.ParameterError("a"), meshwit.PeerError("b", "hint"), meshwit.TaskError("c", "trace")],
    }
    file.write_bytes(lzma.compress(cloudpickle.dumps(saved)))


def check(file: Path) -> None:
    saved = pickle.loads(lzma.decompress(file.read_bytes()))
    script = saved["script"]
    assert isinstance(script, meshwit.Program)
    assert (script.text, script.filename) == (SCRIPT, "saved.wit")
    outcome = meshwit.run(script, 3)
    assert outcome.returned == [4, "ab"]
    with meshwit.Session(registry=make_registry()) as session:
        assert session.run(saved["custom"]).returned == [42]
    assert len(saved["book"]) > 100 and len(saved["names"]) > 50
    assert isinstance(script, saved["names"].pop("meshwit.Program"))
    for name, value in saved["names"].items():
        assert value is pkgutil.resolve_name(name), name
    assert saved["outcome"].variables == outcome.variables
    assert saved["failure"].state is meshwit.JobState.FAILED and "zero" in saved["failure"].error.message
    parameter, peer, task = saved["errors"]
    assert (type(parameter), peer.hint, task.traceback) == (meshwit.ParameterError, "hint", "trace")


if __name__ == "__main__":
    Path("user_maths.py").write_text(CONTROLLER, encoding="utf-8")
    {"save": save, "check": check}[sys.argv[1]](*map(Path, sys.argv[2:]))
