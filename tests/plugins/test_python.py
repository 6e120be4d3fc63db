"""The functions that may be called by name, and those that may not, on a device that allows some packages."""

import math
import os
import pickle

import numpy
import pytest

from meshwit.client.device.up_options import as_arguments, read_functions
from meshwit.client.errors import CommandError
from meshwit.peer.control.peer_options import UpOptions
from meshwit.plugins.context import Context
from meshwit.plugins.python import Python, find_function
from meshwit.pycall.pickling.call_pickles import pickled
from meshwit.requirements.allowed_functions import function_capabilities, requirement_for
from meshwit.requirements.expressions import parse_requirement
from tests import importable

ALLOWED = ("tests.importable", "numpy", "math")


@pytest.mark.parametrize(
    ("name", "function"),
    [
        ("tests.importable:double", importable.double),
        ("tests.importable:Point.moved", importable.Point.moved),
        ("numpy:sqrt", numpy.sqrt),
        ("numpy.linalg:norm", numpy.linalg.norm),
        ("math:sqrt", math.sqrt),
        ("numpy:ndarray.sum", numpy.ndarray.sum),
    ],
)
def test_allowed_package_is_callable(name, function):
    assert find_function(name, ALLOWED) == function


@pytest.mark.parametrize(
    "name",
    [
        "os:system",
        "subprocess:run",
        "builtins:exec",
        "tests.mischief:Mischief",
        "mathematics:sqrt",
        "tests.importable:Path.unlink",
        "tests.importable:time.sleep",
        "tests.importable:borrowed",
        "tests.importable:double.__globals__",
        "tests.importable:Point.__init__",
        "tests:importable.double",
        "numpy:__builtins__",
        "numpy:linalg.norm",
    ],
)
def test_other_functions_are_refused(name):
    with pytest.raises(PermissionError):
        find_function(name, ALLOWED)


@pytest.mark.parametrize("name", ["numpy", ":sqrt", "numpy:", "numpy:no_such_thing", "numpy.nothing:x", "math:pi"])
def test_non_function_is_reported(name):
    with pytest.raises((ValueError, PermissionError)):
        find_function(name, ALLOWED)


def test_owner_may_call_anything():
    assert find_function("os:getpid", None) is os.getpid


def test_disallowed_module_is_not_imported():
    with pytest.raises(PermissionError, match="--functions antigravity"):
        find_function("antigravity:fly", ())


def test_pickles_are_not_even_read_unless_allowed(tmp_path):
    call, buffers = pickled((importable.double, (2,), {}))
    with pytest.raises(PermissionError, match="--allow-pickle"):
        Python().CallPickled(Context(None, [], tmp_path), call, buffers)
    good, head, _ = Python().CallPickled(Context(None, [], tmp_path, pickles=True), call, buffers)
    assert good and pickle.loads(head) == 4


def test_device_advertises_allowed_packages():
    reported = function_capabilities(("numpy", "scipy.signal"), pickle=False)
    assert parse_requirement(requirement_for("numpy.linalg")).met_by(reported)
    assert parse_requirement(requirement_for("scipy.signal")).met_by(reported)
    assert not parse_requirement(requirement_for("scipy")).met_by(reported)
    assert not parse_requirement("python.pickle").met_by(reported)
    assert parse_requirement("python.pickle").met_by(function_capabilities((), pickle=True))


def test_up_options_round_trip():
    assert read_functions("numpy, my.package,,numpy") == ("numpy", "my.package")
    with pytest.raises(CommandError, match="not the name of a package"):
        read_functions("numpy;rm")
    options = UpOptions(functions=("numpy", "scipy"), allow_pickle=True)
    assert as_arguments(options) == ["--functions", "numpy,scipy", "--allow-pickle"]


def test_missing_package_is_not_advertised():
    found = function_capabilities(["json.decoder", "not_installed"], pickle=False)
    assert found == {"python.functions.json.decoder": True, "python.functions": "json.decoder"}
