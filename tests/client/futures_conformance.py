"""Runs CPython's own tests of `concurrent.futures` against `meshwit.Executor`: `python futures_conformance.py`.

They come with an interpreter, as `test.test_concurrent_futures`. None is left out.
"""

import multiprocessing
import sys
import unittest

from test.test_concurrent_futures import executor, test_as_completed, test_init, test_shutdown, test_wait, util

import meshwit

run_script = test_shutdown.assert_python_ok


def run_with_meshwit(flag, script, **variables):
    """Runs a script that makes the executor under test itself."""
    script = script.replace("from concurrent.futures import Executor", "from meshwit import Executor")
    script = f"import sys; sys.path[:] = {sys.path}\n{script}"
    return run_script(flag, script, __isolated=False, **variables)


test_shutdown.assert_python_ok = run_with_meshwit


class MeshwitMixin(util.ExecutorMixin):
    """Makes the executor of each test."""

    executor_type = meshwit.Executor

    def create_event(self):
        self.manager = self.manager or multiprocessing.Manager()  # the mixin shuts it down
        return self.manager.Event()


def load_tests(loader, _tests, _pattern):
    mixins = (
        executor.ExecutorTest,
        test_wait.WaitTests,
        test_as_completed.AsCompletedTests,
        test_shutdown.ExecutorShutdownTest,
        test_init.InitializerMixin,
        test_init.FailingInitializerMixin,
    )
    made = [type(f"Meshwit{each.__name__}", (each, MeshwitMixin, unittest.TestCase), {}) for each in mixins]
    return unittest.TestSuite(map(loader.loadTestsFromTestCase, made))


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[1:]])
