"""Today's code offers the Python names, commands, options and activities that the latest release's manual shows."""

import importlib

import pytest

from tests.released.releases import SURFACES, TODAY, latest_release, surface_of


@pytest.mark.processes
@pytest.mark.parametrize("name", SURFACES)
def test_released_surface_is_preserved(name: str) -> None:
    release = latest_release()
    losses = importlib.import_module(f"tests.released.{name}").losses(release.surface(name), surface_of(TODAY, name))
    assert losses == [], f"lost since {release.name}:\n" + "\n".join(losses)


CALL = "meshwit.run(script, *args, job=None, **params)"


@pytest.mark.parametrize(
    ("name", "before", "now", "expected"),
    [
        ("python_api", CALL, "meshwit.compile(source)", "meshwit.run is gone"),
        ("python_api", CALL, "meshwit.run", "can no longer be called"),
        ("python_api", CALL, "meshwit.run(script, *args, **params)", "'job' is no parameter any more"),
        ("python_api", CALL, "meshwit.run(script, *args, job=None)", "unexpected keyword argument 'any_name'"),
        ("python_api", CALL, "meshwit.run(script, *args, mesh, job=None, **params)", "'mesh'"),
        ("python_api", "f(a, b=1)", "f(b=1, a=2)", "argument 'a' has another position"),
        ("python_api", "f(a, /)", "f(b)", ""),
        ("python_api", "E is a builtins.ValueError", "E", "E is a builtins.ValueError is gone"),
        ("commands", "meshwit run exits with 3", "meshwit run exits with 4", "exits with 3 is gone"),
        ("commands", "meshwit jobs without options", "meshwit jobs --mesh VALUE", "without options is gone"),
        ("commands", "activity A.B(Int x) call -> Int", "activity A.B([Int x]; [Int y]) call -> Int", ""),
        ("commands", "activity A.B(Int x) call -> Int", "activity A.B(Int x; Int y) call -> Int", "is gone"),
        ("commands", "activity A.B([Int x]) call -> Int", "activity A.B(Int x) call -> Int", "is gone"),
    ],
)
def test_removal_is_reported(name: str, before: str, now: str, expected: str) -> None:
    losses = importlib.import_module(f"tests.released.{name}").losses(before, now)
    assert expected in "\n".join(losses) if expected else losses == []
