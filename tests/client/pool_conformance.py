"""Runs CPython's own tests of `multiprocessing.Pool` against `meshwit.Pool`: `python pool_conformance.py`.

They come with an interpreter, as `test._test_multiprocessing`. Only those in `NOT_APPLICABLE` are left out.
"""

import multiprocessing
import sys
import unittest

from test import _test_multiprocessing as official
from test.support import script_helper

import meshwit

NOT_APPLICABLE = {
    "test_make_pool": "it counts the private `_pool`; test_pool.py checks the invalid sizes",
    "test_pool_worker_lifetime": "it uses the private `_pool`; test_pool.py checks that processes are replaced",
    "test_resource_warning": "it sets the private `_state`",
    "test_release_unused_processes": "it mocks the processes of a context, which meshwit does not use",
    "test_unpickleable_result": "it expects an error for returning a lambda, which meshwit can send",
}
run_script = script_helper.assert_python_ok


def run_with_meshwit(flag, script, **variables):
    """Runs a script that makes the pool under test itself."""
    assert "from multiprocessing import Pool" in script
    script = script.replace("from multiprocessing import Pool", "from meshwit import Pool")
    return run_script(flag, f"import sys; sys.path[:] = {sys.path}\n{script}", __isolated=False, **variables)


class MeshwitMixin(official.ProcessesMixin):
    """Makes the pools of the tests."""

    Pool = staticmethod(meshwit.Pool)


# Some tests send their own methods. So as in CPython, worker processes must be able to import the classes.
CASES = {
    name: type(name, (found, MeshwitMixin, unittest.TestCase), {})
    for name, found in vars(official).items()
    if name.startswith("_TestPool")
}
globals().update(CASES)


def load_tests(loader, _tests, _pattern):
    script_helper.assert_python_ok, multiprocessing.Pool = run_with_meshwit, meshwit.Pool
    tests = [test for case in CASES.values() for test in loader.loadTestsFromTestCase(case)]
    tests += loader.loadTestsFromTestCase(official.TestPoolNotLeakOnFailure)
    tests.append(official.TestInitializers("test_pool_initializer"))
    tests.append(official.TestStdinBadfiledescriptor("test_pool_in_process"))
    return unittest.TestSuite(test for test in tests if test.id().rpartition(".")[2] not in NOT_APPLICABLE)


if __name__ == "__main__":
    unittest.main("pool_conformance", argv=[sys.argv[0], "-v", *sys.argv[1:]])
