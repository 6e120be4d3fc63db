"""Builds an environment. Each package comes from another environment here, the caller's device, or else the index."""

import asyncio
import contextlib
import errno
import shutil
import sys
import uuid
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

from meshwit.environments.descriptions import STARTUP_VARIABLE, BuildError, PackagePin
from meshwit.environments.indexes import pip_indexes, public_address, uv_indexes
from meshwit.environments.installer import DISK_FULL, create_venv, run_uv
from meshwit.environments.inventory import Inventory
from meshwit.environments.recipes import EnvironmentRecipe, package_names, wheel_name
from meshwit.environments.repacking import link_file, link_package
from meshwit.environments.store import EnvironmentLease, EnvironmentStore, remove_environment
from meshwit.model.display_text import count_text
from meshwit.model.sizes import rough_size
from meshwit.system import SYSTEM

FetchWheel = Callable[[PackagePin], Awaitable[Path]]
"""Gets a wheel from the caller's device. Raises BuildError."""
BUILD_S_MAX: Final = 3600.0
TRANSFERS_MAX: Final = 3
"""Enough for packing and sending to overlap."""
_RUNTIME_MODULE: Final = """\
# Imports the peer's meshwit without exposing the packages beside it.
import importlib.util, sys
spec = importlib.util.spec_from_file_location("meshwit", {!a})
sys.modules["meshwit"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(sys.modules["meshwit"])
"""
_STARTUP_LINE: Final = (
    f"import os; path = os.environ.get({STARTUP_VARIABLE!r}, ''); "
    "file = open(path if os.path.isfile(path) else os.devnull, 'rb'); "
    "exec(file.read(), {'__name__': 'meshwit_startup'}); file.close()\n"
)


async def provide(
    store: EnvironmentStore, recipe: EnvironmentRecipe, fetch: FetchWheel, report: Callable[[str], None]
) -> EnvironmentLease:
    """Lease an environment, after building it if necessary. Raises BuildError."""
    if lease := store.lease(recipe.key):
        return lease
    report(f"building an environment with Python {recipe.version or recipe.python}")
    try:
        async with store.locked(), asyncio.timeout(BUILD_S_MAX):
            lease = store.lease(recipe.key) or await _Build(store, recipe, fetch, report).run()
    except TimeoutError:
        raise BuildError(f"it took more than {BUILD_S_MAX / 60:.0f} minutes") from None
    except OSError as reason:
        raise BuildError(DISK_FULL if reason.errno == errno.ENOSPC else str(reason)) from None
    report("the environment is ready")
    return lease


class _Build:
    def __init__(
        self, store: EnvironmentStore, recipe: EnvironmentRecipe, fetch: FetchWheel, report: Callable[[str], None]
    ) -> None:
        self._store, self._recipe, self._fetch, self._report = store, recipe, fetch, report
        self._folder, self._scratch = store.folder / recipe.key, store.folder / f"scratch-{uuid.uuid4().hex[:8]}"
        self._indexes: list[str] = []
        self._transfers = asyncio.Semaphore(TRANSFERS_MAX)

    async def run(self) -> EnvironmentLease:
        try:
            await asyncio.to_thread(remove_environment, self._folder)
            self._scratch.mkdir(exist_ok=True)
            await self._fill(await self._create())
            await asyncio.to_thread(self._store.commit, self._recipe)
        except BaseException:
            await asyncio.to_thread(remove_environment, self._folder)
            raise
        finally:
            asyncio.get_running_loop().run_in_executor(None, remove_environment, self._scratch)  # calls need not wait
        return EnvironmentLease(self._folder)

    async def _create(self) -> Path:
        """Create an empty environment, and return its package folder."""
        await asyncio.to_thread(self._store.make_room, 0, 0)
        await create_venv(self._scratch, self._recipe.python, self._folder)
        return next(self._folder.rglob("site-packages"))

    async def _fill(self, packages: Path) -> None:
        recipe = self._recipe
        missing = await asyncio.to_thread(self._link_cached, packages.relative_to(self._folder))
        await asyncio.to_thread(self._store.make_room, _size(recipe.pins), 2 * _size(missing))  # packed and unpacked
        if portable := [each for each in missing if wheel_name(each, recipe.version)]:
            self._report(f"copying {_format_pins(portable)} from the caller ({rough_size(_size(portable))})")
            wheels = dict(zip(portable, await asyncio.gather(*map(self._copy, portable)), strict=True))
            if any(wheels.values()):
                await self._install(list(wheels.values()), "--offline", "--no-index", "--no-deps", "--no-config")
            missing = [each for each in missing if not wheels.get(each)]
        await self._download(missing)
        if recipe.runtime:
            (packages / "meshwit.py").write_text(_RUNTIME_MODULE.format(str(Path(recipe.runtime, "__init__.py"))))
        else:
            (packages / "meshwit-startup.pth").write_text(_STARTUP_LINE)
            if (python := self._folder / SYSTEM.venv_python).suffix:  # other systems have this name already
                shutil.copy(python, python.with_stem("python3"))
        layers = "".join(f"import site; site.addsitedir({each!a})\n" for each in recipe.layers)
        (packages / "zz-meshwit-layers.pth").write_text(layers)

    def _link_cached(self, packages: Path) -> list[PackagePin]:
        """Take what other environments have, and return the rest, largest first."""
        missing = sorted(self._recipe.pins, key=lambda each: -each.size)
        for folder, stored in self._store.complete().items():
            if stored.recipe.version == self._recipe.version:
                installed = Inventory([folder / packages]).packages
                for pin in set(missing) & set(stored.recipe.pins):
                    if (found := installed.get(pin.name)) and found.pin.public_version == pin.public_version:
                        try:
                            link_package(found, folder, self._folder)
                            missing.remove(pin)
                        except FileNotFoundError:  # uv must not take the part for an installed package
                            shutil.rmtree(self._folder / packages / found.info.name, ignore_errors=True)
        return missing

    async def _copy(self, pin: PackagePin) -> str:
        """The relative path of the caller's wheel; empty if it is not available."""
        name = wheel_name(pin, self._recipe.version)
        with contextlib.suppress(BuildError, OSError):
            async with self._transfers:
                await asyncio.to_thread(link_file, await self._fetch(pin), self._scratch / name)
            return f"./{name}"
        return ""

    async def _download(self, pins: Sequence[PackagePin]) -> None:
        recipe = self._recipe
        if private := [each for each in pins if each.is_private]:
            raise BuildError(f"the caller's copy of {_format_pins(private)} is unusable here, and is not from an index")
        if pins or recipe.unpinned:
            self._choose_indexes(pins)
        (self._scratch / "pins.txt").write_text(
            "\n".join(_exact_requirements([*recipe.pins, *recipe.inherited])), encoding="utf-8"
        )
        if pins:  # with dependencies, since the wheels for this platform may have others
            self._report(f"downloading {_format_pins(pins)}")
            await self._install(_exact_requirements(pins), "--only-binary=:all:", "--override=pins.txt")
        if recipe.unpinned:
            self._report(f"downloading {_abridge([each.partition('@')[0] for each in recipe.unpinned])}")
            try:
                await self._install(recipe.unpinned, "--only-binary=:all:", "--constraint=pins.txt")
            except BuildError:  # what a script declares outranks what the caller happens to have
                await self._install(recipe.unpinned, "--only-binary=:all:")

    def _choose_indexes(self, pins: Sequence[PackagePin]) -> None:
        """Use the caller's indexes that may have these packages, since another may have unrelated ones of that name."""
        recipe, wanted = self._recipe, package_names(pins, self._recipe.unpinned)
        unrelated = {address for address, names in recipe.index_packages if wanted.isdisjoint(names)}
        known = {public_address(url): url for url in (*pip_indexes(), *uv_indexes(explicit=True))}
        further = sorted(set(recipe.indexes).difference(unrelated, map(public_address, uv_indexes())))
        if lacking := [address for address in further if address not in known]:
            packages = _format_pins(pins) or _abridge(recipe.unpinned)
            raise BuildError(f"{packages} may come from the caller's index {lacking[0]}, which is not configured here")
        self._indexes = [known[address] for address in further]

    async def _install(self, requirements: Sequence[str], *options: str) -> None:
        (self._scratch / "wanted.txt").write_text("\n".join(requirements), encoding="utf-8")
        if sys.dont_write_bytecode:  # otherwise imports compile only what is used
            options += ("--compile-bytecode",)
        python = self._folder / SYSTEM.venv_python
        await run_uv(
            self._scratch, "pip", "install", f"--python={python}", *options, "-r", "wanted.txt", indexes=self._indexes
        )


def _size(pins: Sequence[PackagePin]) -> int:
    return sum(each.size for each in pins)


def _exact_requirements(pins: Sequence[PackagePin]) -> list[str]:
    return [f"{pin.name}=={pin.public_version if pin.variant and not pin.is_exact else pin.version}" for pin in pins]


def _format_pins(pins: Sequence[PackagePin]) -> str:
    return _abridge([f"{each.name} {each.version}" for each in sorted(pins, key=lambda each: -each.size)])


def _abridge(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + (f" and {count_text(len(names) - 3, 'other package')}" if names[3:] else "")
