"""Controllers that are installed as packages: a faulty one costs only itself, versions of a replaced one never mix."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

pytestmark = pytest.mark.processes

ROOT = Path(__file__).parents[2]
GOOD = """
from meshwit.plugins import Controller, Int, activity
class Good(Controller):
    @activity
    def Two(self) -> Int:
        return 2
"""


def install(site: Path, name: str, source: str, version: str = "1.0") -> None:
    """As an installer does with a package of one module and one controller, whose class comes last."""
    for earlier in site.glob(f"{name}-*.dist-info"):
        shutil.rmtree(earlier)
    shutil.rmtree(site / "__pycache__", ignore_errors=True)
    (site / f"{name}.py").write_text(dedent(source))
    about = site / f"{name}-{version}.dist-info"
    about.mkdir(parents=True)
    (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
    controller = source.rpartition("class ")[2].partition("(")[0]
    (about / "entry_points.txt").write_text(f"[meshwit.controllers]\n{name} = {name}:{controller}\n")


def python(site: Path, program: str) -> subprocess.CompletedProcess[str]:
    """Run a program that has the site's packages."""
    return subprocess.run(
        [sys.executable, "-c", dedent(program)],
        env={**os.environ, "PYTHONPATH": os.pathsep.join((str(site), str(ROOT), str(Path(__file__).parent)))},
        cwd=site,
        capture_output=True,
        text=True,
        timeout=120,
    )


FAULTY = {
    "needs_what_is_missing": ("import no_such_module\n" + GOOD.replace("Good", "Missing"), "No module named"),
    "ends_python": ("import sys\nsys.exit('not today')\n" + GOOD.replace("Good", "Ending"), "not today"),
    "lacks_annotation": (
        GOOD.replace("Good", "Bare").replace("(self)", "(self, x)"),
        "parameter `x` has no annotation",
    ),
    "claims_a_name": (
        GOOD.replace("class Good", "class Second").replace("@activity", "@activity(name='Good.Two')"),
        "`Good.Two` is claimed by two controllers, good:Good and claims_a_name:Second",
    ),
    "forgets_its_type": (
        """
        from typing import Annotated
        from meshwit.plugins import Controller, Int, Script, activity
        Station = Annotated[int, Script("Station")]
        class Meteo(Controller):
            @activity
            def Height(self, station: Station) -> Int:
                return 1
            @activity
            def Two(self) -> Int:
                return 2
        """,
        "Meteo.Height of forgets_its_type:Meteo cannot be called: no controller declares the type Station",
    ),
}


def test_broken_controllers_are_disabled_with_warning(tmp_path: Path) -> None:
    install(tmp_path, "good", GOOD)
    for name, (source, _) in FAULTY.items():
        install(tmp_path, name, source)

    done = python(
        tmp_path,
        """
        from meshwit.plugins.discovery import installed
        offer = installed().offer
        print(offer.implementation("Good.Two", 0)(), *(name for name in offer.activities if name.endswith(".Two")))
        """,
    )

    assert (done.returncode, done.stdout) == (0, "2 Good.Two Meteo.Two\n"), done.stderr
    warnings = done.stderr.splitlines()
    assert len(warnings) == len(FAULTY)
    for name, (_, reason) in FAULTY.items():
        (warning,) = [each for each in warnings if f" {name}:" in each.partition(": ")[0]]
        assert reason in warning


VERSIONED = """
import os
from pathlib import Path
from test_installed import install
from meshwit.plugins import Controller, Int, String, activity
class Versioned(Controller):
    @activity
    def Tell(self, item: Int, upgrade: String) -> String:
        if upgrade and item == 1:
            source = Path(__file__).read_text().replace("if upgrade", "if 0").replace('return "1.0"', 'return "2.0"')
            install(Path(__file__).parent, "versioned", source, "2.0")
            os._exit(1)
        return "1.0"
"""


def outcomes(site: Path, *upgrades: str) -> list[dict[str, Any]]:
    """Run a step of three items for each text in one session, and tell the outcomes."""
    install(site, "versioned", VERSIONED)
    done = python(
        site,
        f"""
        import json, meshwit
        SCRIPT = '''Job:Main(String:upgrade)
        {{
            Array:told = Grid.ForEach(i in [0, 1, 2]) => Versioned.Tell(i, upgrade);
        }}'''
        with meshwit.Session(workers=1) as session:
            for upgrade in {upgrades!r}:
                found = session.run(SCRIPT, upgrade)
                print(json.dumps({{"told": found.variables.get("told"), "error": str(found.error)}}))
        """,
    )
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_replaced_package_is_refused_for_new_work(tmp_path: Path) -> None:
    before, during, after = outcomes(tmp_path, "", "upgrade", "")

    assert before["told"] == ["1.0", "1.0", "1.0"]
    for refused in (during, after):
        assert "versioned 2.0 was installed since this peer started with 1.0: restart the peer" in refused["error"]
        assert "2.0" not in (refused["told"] or [])


STARTED = """
import meshwit
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry
if __name__ == "__main__":
    with meshwit.Session(workers=1, registry=Registry([*installed().controllers.values(), Good()])) as session:
        print(session.run("Job:Main() { Array:all = Grid.ForEach(i in [0]) => Good.Two(); }").error)
"""


def test_controller_in_main_module_gets_hint(tmp_path: Path) -> None:
    done = python(tmp_path, GOOD + STARTED)

    assert done.returncode == 0, done.stderr
    assert "the controller Good is defined in the started file" in done.stdout
    assert "move it into a module of its own" in done.stdout
