"""Which uses of `ctypes` can hide the inputs of a call. The names of other systems stand in for their libraries."""

import os

import numpy as np
import pytest

from meshwit.pycall.worker.opaque_code import is_opaque_library


@pytest.mark.parametrize(
    ("path", "function", "is_opaque"),
    [
        ("", "", False),
        ("", "dl_iterate_phdr", False),
        ("", "getenv", True),
        ("libc.so.6", "fopen", True),
        ("/usr/lib/libc.dylib", "_dyld_image_count", False),
        ("Psapi.dll", "EnumProcessModulesEx", False),
        ("python dll", "PyCapsule_New", False),
        ("kernel32", "CreateFileW", True),
        ("/opt/conda/lib/libgomp.so.1", "omp_get_max_threads", False),
        (os.path.join(np.__path__[0], "linalg", "lapack_lite.so"), "", False),
        (os.path.join(np.__path__[0] + "_reader", "reader.so"), "", True),
        ("libcurl.so.4", "", True),
    ],
)
def test_a_library_is_judged_by_its_place_and_name(path, function, is_opaque):
    assert is_opaque_library(path, function) == is_opaque
