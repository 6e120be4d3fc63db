"""Runs CPython's own tests of `concurrent.futures` against `meshwit.Executor`: `python futures_conformance.py`.

They come with an interpreter, as `test.test_concurrent_futures`. None is left out.
"""

import sys
import unittest

from test import test_concurrent_futures as official

import meshwit

run_script = official.assert_python_ok


def run_with_meshwit(flag, script, **variables):
    """Runs a script that makes the executor under test itself."""
    script = script.replace("from concurrent.futures import Executor", "from meshwit import Executor")
    script = f"import sys; sys.path[:] = {sys.path}\n{script}"
    return run_script(flag, script, __isolated=False, **variables)


official.assert_python_ok = run_with_meshwit


class MeshwitMixin(official.ExecutorMixin):
    """Makes the executor of each test."""

    executor_type = meshwit.Executor


def load_tests(loader, _tests, _pattern):
    mixins = (
        official.ExecutorTest,
        official.WaitTests,
        official.AsCompletedTests,
        official.ExecutorShutdownTest,
        official.InitializerMixin,
        official.FailingInitializerMixin,
    )
    made = [type(f"Meshwit{each.__name__}", (each, MeshwitMixin, unittest.TestCase), {}) for each in mixins]
    return unittest.TestSuite(map(loader.loadTestsFromTestCase, made))


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[1:]])
