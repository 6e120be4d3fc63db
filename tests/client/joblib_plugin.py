"""A pytest plugin that runs the installed joblib's own tests of backends with ours, and no other tests.

    python -m pytest -p tests.client.joblib_plugin -c /dev/null -W ignore --pyargs joblib.test.test_parallel

Wherever those tests take a list of backends that includes loky, joblib's default, ours is added to it.
"""

import os
import re

import pytest

from meshwit.client.joblib_backend import MeshwitBackend

NAME = "meshwit"
NO_MEMMAPS = "arrays travel in shared memory or over the network, so tasks get no `numpy.memmap` of a temporary file"
NO_THREADS = "nested loops run one call after another, and not on threads, since other tasks have the other cores"
EXPECTED_FAILURES = {
    r"test_auto_memmap_on_arrays_from_generator": NO_MEMMAPS,
    r"test_memmapping_leaks": NO_MEMMAPS,
    r"test_nested_backend_context_manager": NO_THREADS,
    r"test_nested_parallelism_limit": NO_THREADS,
    r"test_nested_backend_in_sequential\[.*-None\]": "a loop without `n_jobs` uses all slots",
}
"""The reason for each pattern of test names. Such a test must fail."""
SITE_CUSTOMIZE = """
import sys
if any(word in str(sys.orig_argv) for word in ("joblib", "multiprocessing.spawn", "forkserver", "_script.py")):
    import meshwit.client.joblib_backend
"""
"""Registers the backend in the tests' own scripts and in the processes of other backends, as a program would have to.
Our worker processes must do without it."""


@pytest.fixture(scope="session", autouse=True)
def _register_in_other_processes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    (folder / "sitecustomize.py").write_text(SITE_CUSTOMIZE)
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc):
    for marker in metafunc.definition.iter_markers("parametrize"):
        backends = marker.args[1]
        if isinstance(backends, list) and "loky" in backends and NAME not in backends:
            backends.append(NAME)


def pytest_collection_modifyitems(config, items):
    config.hook.pytest_deselected(items=[item for item in items if not uses_our_backend(item)])
    items[:] = filter(uses_our_backend, items)
    for item in items:
        for pattern, reason in EXPECTED_FAILURES.items():
            if re.match(pattern, item.name):
                item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


def uses_our_backend(item):
    values = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return any(isinstance(value, MeshwitBackend) or (isinstance(value, str) and value == NAME) for value in values)
