"""Controller with the activities of simulated jobs. Results follow from the arguments; `Draw` adds the number of the
run, so that the results of two runs of a task differ.

Peers publish the controller as `module:class`, so another name of this module changes all traces.
"""

from collections.abc import Callable
from functools import cache, lru_cache
from typing import Any, Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.plugins import Controller, Int, String, activity
from meshwit.plugins.grid import Grid
from meshwit.plugins.registry import Registry
from meshwit.plugins.special import Parallel, Special, Transform
from meshwit.plugins.variables import Variables
from simulations.jobs.codec import PlainCodec

DRAWN: Final = 100_000
"""`Draw` returns the number of its run times this, plus its argument."""
FRAIL: Final = 5


class Lab(Controller):
    """Activities of simulated jobs.

    Attributes:
        run: number of the run that is being computed.
    """

    run = 0

    @activity
    def Square(self, x: Int) -> Int:
        """The square."""
        return x * x

    @activity
    def Add(self, x: Int, y: Int) -> Int:
        """The sum."""
        return x + y

    @activity
    def Draw(self, x: Int) -> Int:
        """Another value in each run."""
        return self.run * DRAWN + x

    @activity
    def Tag(self, x: Int, text: String) -> String:
        """Text with a captured value."""
        return f"{x} {text}"

    @activity
    def Frail(self, x: Int) -> Int:
        """The argument, or a failure for some arguments."""
        if x % FRAIL == 2:
            raise ValueError("it is frail")
        return x

    @activity(once=True)
    def Send(self, x: Int) -> Int:
        """An action that must not run twice."""
        return x + 1

    @activity(inline=True, volatile=True)
    def Stamp(self) -> Int:
        """Another value each time, which the simulated leader gives."""
        return 0


LAB: Final = Lab()
BUILT_IN: Final = (Variables(), Special(), Parallel(), Transform(), Grid())
REGISTRY: Final = Registry([*BUILT_IN, LAB])
REGISTRY_WITHOUT: Final = Registry(BUILT_IN)
"""Registry of a peer that lacks the controller."""
OFFER: Final = REGISTRY.offer
CODEC: Final = PlainCodec()
VERSION: Final = "1.0.0"
"""Version of the controller for which jobs are submitted."""
OTHER_VERSIONS: Final = ("1.1.0", "2.0.0")
LAB_REFERENCE: Final = next(each for each, controller in REGISTRY.controllers.items() if controller is LAB)


def is_compatible(version: str) -> bool:
    """True if a version of the controller gives the same results as `VERSION`."""
    return version.startswith("1.")


@cache
def controllers_of(version: str) -> dict[str, str]:
    """Versions of all controllers on a device that has this version of `Lab`."""
    return dict.fromkeys(REGISTRY.controllers, VERSION) | {LAB_REFERENCE: version}


@cache
def owners_of(version: str) -> dict[str, ControllerVersion]:
    """Controller with its version, by the names that it defines."""
    controllers = controllers_of(version)
    return {name: ControllerVersion(reference, controllers[reference]) for name, reference in REGISTRY.owners.items()}


@lru_cache(maxsize=512)
def compile_lab_script(text: str) -> ir.CompiledScript:
    """Compile a script of a simulated job."""
    return compile_script(text, OFFER)


def function_of(name: str, form: int) -> Callable[..., Any]:
    """Function of one form of an activity. Raises KeyError."""
    function = OFFER.implementation(name, form)
    if function is None:
        raise KeyError(name)
    return function


def changed_result(value: Any) -> Any:
    """Result of an incompatible version, from that of a compatible one."""
    return value + 1 if isinstance(value, int) else f"{value}!"
