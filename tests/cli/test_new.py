"""`meshwit new controller`: what it writes is installed and passes its own test."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from cli_process import ROOT, environment

from meshwit.client.device.new_controller import Names, controller_names
from meshwit.client.errors import CommandError

pytestmark = pytest.mark.processes


def install(package: Path, site: Path) -> dict[str, str]:
    """What an installer does with a pure Python package, without the network: its modules, and its entry points.

    Gives the environment of a process that has it installed.
    """
    project = tomllib.loads((package / "pyproject.toml").read_text())
    (folder,) = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    site.mkdir()
    shutil.copytree(package / folder, site / folder)
    about = site / f"{project['project']['name'].replace('-', '_')}-0.1.0.dist-info"
    about.mkdir()
    (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {project['project']['name']}\nVersion: 0.1.0\n")
    points = project["project"]["entry-points"]["meshwit.controllers"]
    lines = "".join(f"{name} = {value}\n" for name, value in points.items())
    (about / "entry_points.txt").write_text(f"[meshwit.controllers]\n{lines}")
    return environment() | {"PYTHONPATH": f"{site}{os.pathsep}{ROOT}"}


def test_a_new_controller_is_installed_and_passes_its_own_test(cli, tmp_path: Path):
    done = cli("new", "controller", "prime-numbers")
    package = tmp_path / "meshwit-prime-numbers"

    assert done.returncode == 0
    assert done.stdout.strip() == "meshwit-prime-numbers"
    module = package / "meshwit_prime_numbers" / "__init__.py"
    (module.parent / "roots.py").write_text("from math import isqrt\n")
    module.write_text(module.read_text().replace("from math import", "from meshwit_prime_numbers.roots import"))
    env = install(package, tmp_path / "site")
    tested = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:cacheprovider", str(package)],
        env=env,
        cwd=package,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert tested.returncode == 0, tested.stdout + tested.stderr

    listed = cli("activities", "PrimeNumbers.*", env=env)
    assert "PrimeNumbers.CountPrimes(Int start, Int stop) -> PrimeNumbersCount" in listed.stdout
    ran = cli("run", "--here", str(package / "example.wit"), env=env)
    assert "9592 primes from 0" in ran.stdout + ran.stderr


@pytest.mark.long
def test_the_tests_run_the_code_beside_them(cli, tmp_path: Path):
    cli("new", "controller", "Primes")
    package = tmp_path / "meshwit-primes"
    env = install(package, tmp_path / "site")
    (tmp_path / "site" / "meshwit_primes" / "__init__.py").write_text("raise ImportError('the installed copy')")
    module = package / "meshwit_primes" / "__init__.py"
    arguments = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(package)]

    good = subprocess.run(arguments, env=env, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    module.write_text(module.read_text().replace("number > 1 and", "number > 2 and"))
    wrong = subprocess.run(arguments, env=env, cwd=tmp_path, capture_output=True, text=True, timeout=120)

    assert (good.returncode, wrong.returncode) == (0, 1), good.stdout + good.stderr + wrong.stdout
    assert "assert [24, 21, 16] == [25, 21, 16]" in wrong.stdout


def test_an_existing_folder_is_left_alone(cli, tmp_path: Path):
    (tmp_path / "meshwit-primes").mkdir()

    done = cli("new", "controller", "Primes")

    assert done.returncode == 2
    assert "already exists" in done.stderr
    assert list((tmp_path / "meshwit-primes").iterdir()) == []


def test_a_folder_can_be_chosen(cli, tmp_path: Path):
    done = cli("new", "controller", "Primes", "--out", "deep/er")

    assert done.returncode == 0
    assert (tmp_path / "deep/er/meshwit-primes/pyproject.toml").is_file()


@pytest.mark.parametrize(
    ("name", "names"),
    [
        ("Primes", ("Primes", "meshwit_primes", "meshwit-primes", "primes")),
        ("prime-numbers", ("PrimeNumbers", "meshwit_prime_numbers", "meshwit-prime-numbers", "prime-numbers")),
        ("PrimeNumbers", ("PrimeNumbers", "meshwit_prime_numbers", "meshwit-prime-numbers", "prime-numbers")),
        ("OpenCV4", ("OpenCV4", "meshwit_open_cv_4", "meshwit-open-cv-4", "open-cv-4")),
        ("HTTPClient", ("HTTPClient", "meshwit_http_client", "meshwit-http-client", "http-client")),
    ],
)
def test_names_derive_from_project_name(name, names):
    assert controller_names(name) == Names(*names)


@pytest.mark.parametrize(
    "name", ["", "7up", "a b", "../x", "é", "a--b", "-a", "a.b", "x" * 61, "Controller", "none", "Int"]
)
def test_invalid_name(name):
    with pytest.raises(CommandError, match="cannot name a controller"):
        controller_names(name)


def test_name_already_in_use(cli, tmp_path: Path):
    done = cli("new", "controller", "parallel")

    assert done.returncode == 2
    assert "is already an activity" in done.stderr
    assert list(tmp_path.iterdir()) == []
