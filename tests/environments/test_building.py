"""Pinning, repacking, building and evicting, with the real uv and without peers."""

import asyncio
import contextlib
import shutil
import socket
import subprocess
import sys
from types import SimpleNamespace

import msgspec
import pytest

from meshwit.environments.builder import provide
from meshwit.environments.caller import package_folders
from meshwit.environments.descriptions import THIS_PYTHON, BuildError, CallerPython, DeclaredNeeds, PinQuery
from meshwit.environments.indexes import configured_indexes, index_packages
from meshwit.environments.inventory import Inventory
from meshwit.environments.recipes import EnvironmentRecipe, recipe_for
from meshwit.environments.repacking import write_wheel
from meshwit.environments.script_metadata import read_metadata
from meshwit.environments.store import EnvironmentStore
from meshwit.files.blob_store import BlobStore
from meshwit.peer.jobs.caller_access.environment_service import EnvironmentService
from meshwit.peer.protocol.environments import PackageRequest
from meshwit.pycall.caller_context import CallerContext
from meshwit.system import SYSTEM
from tests.environments.packages import FOREIGN, install, layered_python, publish, uv

pytestmark = pytest.mark.processes

CALLER = CallerPython(THIS_PYTHON, sys.executable, (), ())


class Lab:
    def __init__(self, folder):
        self.folder, self.packages, self.index = folder, folder / "site-packages", folder / "index"
        self.store, self.copied = EnvironmentStore(folder / "the store", 10**9), []
        self.index.mkdir()

    async def fetch(self, pin):
        self.copied.append(pin.name)
        write_wheel(Inventory([self.packages]).packages[pin.name], file := self.folder / pin.name)
        return file

    def lease(self, *modules, requirements=(), recipe=None):
        needed = Inventory([self.packages]).pin_packages(modules, requirements, {})
        return asyncio.run(provide(self.store, recipe or recipe_for(CALLER, needed, is_local=False), self.fetch, print))

    def build(self, *modules, **options):
        with contextlib.closing(self.lease(*modules, **options)) as lease:
            return lease.folder


@pytest.fixture
def lab(tmp_path, monkeypatch):
    monkeypatch.setenv("UV_DEFAULT_INDEX", (tmp_path / "index").as_uri())
    monkeypatch.setenv("UV_PYTHON_DOWNLOADS", "never")
    return Lab(tmp_path)


def versions(folder, *modules):
    code = f"print(*(__import__(each).__version__ for each in {modules}))"
    return subprocess.check_output([folder / SYSTEM.venv_python, "-c", code], text=True).split()


def test_no_worker_is_built_for_a_python_that_meshwit_does_not_run_on():
    def choose(versions):
        caller = msgspec.structs.replace(CALLER, declared=DeclaredNeeds((), versions))
        return recipe_for(caller, Inventory([]).pin_packages((), (), {}), is_local=False)

    assert choose(f"!={THIS_PYTHON}.*").python.endswith(">=3.14")
    with pytest.raises(BuildError, match="requires-python"):
        choose(">=3.11,<3.14")


def test_dependencies_follow_target_platform(lab):
    install(lab.packages, "top", "1", "middle[fast]", "colours; os_name == 'other'", "removed", "meshwit", "? ?")
    install(lab.packages, "middle", "2", "top", "fast; extra == 'fast'", "unused; extra == 'docs'")
    for name in ("fast", "unused"):
        install(lab.packages, name, "3")
    found = Inventory([lab.packages]).pin_packages(["top"], [], {"os_name": "other"})
    assert [each.name for each in found.pins] == ["fast", "middle", "top"]
    assert (found.roots, found.unpinned) == (("top",), ("colours",))


def test_installed_packages_need_no_environment(lab):
    install(lab.packages, "msgspec", f"{msgspec.__version__}+cpu")
    needed = Inventory([lab.packages, *package_folders()]).pin_packages(["msgspec", "pytest"], [], {})
    assert len(needed.pins) > 2 and recipe_for(CALLER, needed, is_local=False) is None


@pytest.mark.parametrize(
    ("here", "has_gpu", "expected"),
    [
        ({"core": "2.5+cu124"}, True, ["2.6+cu124", "0.21+cu124"]),
        ({"core": "2.6+cu124"}, True, ["2.6+cu124", "0.21+cu124"]),
        ({"core": "2.6+rocm6.2"}, False, ["2.6+rocm6.2", "0.21+rocm6.2"]),
        ({}, True, ["2.6+rocm6.2", "0.21+rocm6.2"]),
        ({"core": "2.6"}, False, ["2.6+cpu", "0.21+cpu"]),
        ({}, False, ["2.6+cpu", "0.21+cpu"]),
        ({"core": "2.5+cu118"}, True, None),
    ],
)
def test_builds_for_different_hardware_are_never_mixed(lab, monkeypatch, here, has_gpu, expected):
    """Without a variant of its own, a device gets the one that its index prefers."""
    (own := lab.folder / "peer" / "site-packages").mkdir(parents=True)
    monkeypatch.syspath_prepend(own)
    for name, version in here.items():
        install(own, name, version)
    for name, version, *requires in (("core", "2.6"), ("vision", "0.21", "core")):
        install(lab.packages, name, f"{version}+cpu", *requires)
        for variant in ("cu124", "rocm6.2"):
            publish(lab.index, name, f"{version}+{variant}", *requires)
    needed = Inventory([lab.packages]).pin_packages(["vision"], [], {})
    recipe = recipe_for(CALLER, needed, is_local=False, has_gpu=has_gpu)
    with contextlib.nullcontext() if expected else pytest.raises(BuildError, match=r"\+cu118 is not in the package"):
        assert versions(lab.build(recipe=recipe), "core", "vision") == expected


def test_a_download_uses_the_indexes_of_the_caller(lab, monkeypatch):
    private = lab.folder / "private"
    install(lab.packages, "inhouse", "1.0", tag=FOREIGN)
    publish(lab.index, "inhouse", "1.0", code="__version__ = 'stranger'")
    publish(private, "inhouse", "1.0")
    (lab.folder / "pyproject.toml").write_text(f'[[tool.uv.index]]\nurl = "{private.as_uri()}/"')
    caller = msgspec.structs.replace(CALLER, indexes=configured_indexes(lab.packages))
    recipe = recipe_for(caller, Inventory([lab.packages]).pin_packages(["inhouse"], [], {}), is_local=False)
    with pytest.raises(BuildError, match="private, which is not configured here"):
        lab.build(recipe=recipe)
    monkeypatch.setenv("PIP_EXTRA_INDEX_URL", private.as_uri())
    assert versions(lab.build(recipe=recipe), "inhouse") == ["1.0"]


LIMITED = {
    "folder": '[[tool.uv.index]]\nurl = "{folder}"',
    "uv": '[[tool.uv.index]]\nname = "a"\nurl = "{url}"\nexplicit = true\n'
    '[tool.uv.sources]\nIn_House = [{{index = "a"}}]',
    "poetry": '[[tool.poetry.source]]\nname = "a"\nurl = "{url}"\npriority = "explicit"\n'
    '[tool.poetry.group.dev.dependencies]\nin-house = {{source = "a"}}',
}


@pytest.mark.long
@pytest.mark.parametrize("kind", LIMITED)
def test_index_applies_only_to_its_packages(lab, kind):
    publish(private := lab.folder / "private", "in_house", "1.0")
    for name in ("in_house", "common"):
        install(lab.packages, name, "1.0", tag=FOREIGN)
        publish(lab.index, name, "1.0")
    settings = LIMITED[kind].format(folder=private.as_uri(), url="https://lab.example/private")
    (lab.folder / "pyproject.toml").write_text(settings)
    found = {"indexes": configured_indexes(lab.packages), "index_packages": index_packages(lab.packages)}
    common, in_house = (
        recipe_for(
            msgspec.structs.replace(CALLER, **found),
            Inventory([lab.packages]).pin_packages([name], [], {}),
            is_local=False,
        )
        for name in ("common", "in_house")
    )
    assert versions(lab.build(recipe=common), "common") == ["1.0"]
    with pytest.raises(BuildError, match="private, which is not configured here"):
        lab.build(recipe=in_house)


def test_the_address_of_an_index_has_no_credentials(monkeypatch):
    monkeypatch.setenv("UV_INDEX", "lab=https://anna:secret@lab.example/simple/ https://pypi.org/simple")
    found = configured_indexes()
    assert "https://lab.example/simple" in found and "secret" not in str(found) and "pypi.org" not in str(found)


def test_sources_are_the_cache_then_the_caller_then_the_index(lab):
    install(lab.packages, "pure", "1.0")
    install(lab.packages, "native", "2.0+cpu", "pure", tag=FOREIGN)
    for name, version in (("native", "2.0"), ("native", "2.1"), ("pure", "1.1"), ("declared", "3")):
        publish(lab.index, name, version, "pure")
    first, second = lab.build("pure"), lab.build("native", requirements=["declared"])
    assert lab.build("pure") == first
    shutil.rmtree(first)
    assert versions(second, "pure", "native", "declared", "msgspec") == ["1.0", "2.0", "3", msgspec.__version__]
    assert lab.copied == ["pure"]


@pytest.mark.skipif(sys.platform == "win32", reason="the script has a shebang")
def test_scripts_and_data_survive_repacking_and_linking(lab):
    python, lab.packages = layered_python(lab.folder / "caller")
    files = {
        "tool-1.data/data/share/tool.txt": "data",
        "tool-1.data/scripts/plain": "#!python\nimport tool; tool.main()",
        "tool-1.dist-info/entry_points.txt": "[console_scripts]\ngenerated = tool:main",
    }
    wheel = publish(lab.index, "tool", "1", code="import sys\ndef main(): print(end=sys.prefix)", files=files)
    uv("pip", "install", "--no-cache", "--python", python, wheel)
    install(lab.packages, "other", "1")
    for folder in (lab.build("tool"), lab.build("tool", "other")):
        assert (folder / "share" / "tool.txt").read_text() == "data"
        for script in ("plain", "generated"):
            assert subprocess.check_output([folder / "bin" / script], text=True) == str(folder)


def test_a_failure_has_a_short_reason_and_leaves_nothing(lab, monkeypatch):
    def reason(*modules, **options):
        with pytest.raises(BuildError) as error:
            lab.build(*modules, **options)
        assert [each.name for each in lab.store.folder.iterdir()] == ["lock"]
        return str(error.value)

    install(lab.packages, "native", "1.0", tag=FOREIGN)
    assert reason("native") == "native is not in the package index"
    publish(lab.index, "native", "1.0", tag=FOREIGN)
    assert reason("native") == "native==1.0 has no wheel for this device"
    install(lab.packages, "secret", "1", tag=FOREIGN, files={"secret-1.dist-info/direct_url.json": "{}"})
    publish(lab.index, "secret", "1")
    assert "is not from an index" in reason("secret")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("UV_DEFAULT_INDEX", f"http://127.0.0.1:{closed.getsockname()[1]}/")
        monkeypatch.setenv("UV_HTTP_RETRIES", "0")
        assert reason("native") == "the package index cannot be reached"
    assert reason(recipe=EnvironmentRecipe("3.99", "3.99")).startswith("Python 3.99 is not installed")


def test_evicts_least_recently_used_idle_environment(lab):
    lab.store.bytes_max = 5_900_000
    for name in "abc":
        install(lab.packages, name, "1", files={f"{name}/data": "x" * 2_000_000})
    first, _ = lab.build("a"), lab.build("b")
    lab.build("a")
    with contextlib.closing(lab.lease("c")) as third:
        assert set(lab.store.complete()) == {first, third.folder}
        with contextlib.closing(lab.lease("a")), pytest.raises(BuildError, match="running jobs use"):
            lab.build("b")
        assert {lab.build("b"), third.folder} == set(lab.store.complete())


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (
            '# dependencies = [\n#\n#  "a >= 1"]\n# requires-python = ">=3.12"\n# ///',
            DeclaredNeeds(("a>=1",), ">=3.12"),
        ),
        ('# dependencies = ["a"]\n\n# ///', DeclaredNeeds()),
        ('# dependencies = ["--index-url=x"]\n# ///', None),
        ('# dependencies = "a"\n# ///', None),
        ("# dependencies = [\n# ///", None),
    ],
)
def test_inline_metadata(tmp_path, lines, expected):
    (script := tmp_path / "s.py").write_text(f"#!/bin/python\n# /// script\n{lines}\n", newline="\r\n")
    with contextlib.nullcontext() if expected else pytest.raises(ValueError, match=r"s\.py is invalid"):
        assert read_metadata(script) == expected


def test_only_devices_of_the_same_owner_get_packages(lab):
    install(lab.packages, "secret", "1")
    request = PackageRequest(1, PinQuery((str(lab.packages),), ("secret",), (), {}))

    async def ask(peer):
        answer = asyncio.Future()
        device = SimpleNamespace(me="me", store=BlobStore(lab.folder / "blobs"), environments_bytes=0)
        EnvironmentService(device, lambda _, message: answer.set_result(message), "own".__eq__).received(peer, request)
        return (await answer).pinned.roots

    assert (asyncio.run(ask("own")), asyncio.run(ask("stranger"))) == (("secret",), ())
    assert CallerContext("tenant", python=CALLER).for_other_devices(same_person=False).python is None
