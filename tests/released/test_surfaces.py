"""Each release's Python names, commands, activities, messages and control routes are offered by the code of today."""

import importlib
import sys

import pytest

from tests.released.releases import SURFACES, TODAY, Release, releases, surface_of


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
@pytest.mark.parametrize("name", SURFACES)
def test_released_surface_is_preserved(name: str, release: Release) -> None:
    if name == "messages" and sys.platform != "linux":
        pytest.skip("it imports every module, and only Linux has those of the file view")
    losses = importlib.import_module(f"tests.released.{name}").losses(release.surface(name), surface_of(TODAY, name))
    assert losses == [], f"lost since {release.name}:\n" + "\n".join(losses)


CALL = "meshwit.run(script, *args, job=None, **params)"
FIND = '# POST /v1/find\n {"like": "str"}'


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
        ("messages", FIND, '# POST /v1/search\n {"like": "str"}', "POST /v1/find is gone"),
        ("messages", FIND, '# POST /v1/find\n {"text": "str ="}', "field 'like' of '' is gone"),
        ("messages", FIND, '# POST /v1/find\n {"like": "str", "all": "bool"}', "new field 'all' of '' has no default"),
        ("messages", '# old\n/7 ["int"]', '# new\n/7 ["int", "str ="]\n/8 ["int"]', ""),
        ("messages", '# old\n/7 ["int", "str"]', '# new\n/7 ["str", "int"]', "field 0 of '/7' was 'int', is 'str'"),
        ("messages", '# old\n/7 ["int"]', '# new\n/8 ["int"]', "message '/7' is gone"),
    ],
)
def test_removal_is_reported(name: str, before: str, now: str, expected: str) -> None:
    losses = importlib.import_module(f"tests.released.{name}").losses(before, now)
    assert expected in "\n".join(losses) if expected else losses == []
