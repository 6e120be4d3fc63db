"""The lines that make takes for recursive keep its jobserver, also with make 4.4, which prefers a named pipe.

`MESHWIT_TEST_NEW_MAKE` names such a make, if the installed one is older.
"""

import os
import shutil
import subprocess

import pytest

from tests.file_view.system_stand_ins import write_files
from tests.file_view.user_hosts import desk_of
from tests.portability import require_programs

pytestmark = pytest.mark.processes

FILES = {
    "build.sh": "#!/bin/sh\nexec make -s -f inner\n",
    "inner": "all:\n\techo $(filter -j%,$(MAKEFLAGS))\n\tsh where\n",
    "where": "readlink /proc/self/ns/net\n",
}


@pytest.fixture(scope="module")
def desk():
    require_programs(make := os.environ.get("MESHWIT_TEST_NEW_MAKE", "make"))
    if b"--jobserver-style" not in subprocess.check_output([make, "--help"]):
        pytest.skip("needs make-4.4")
    with desk_of(2) as made:
        shutil.copy(shutil.which(make), made.base / "make")
        yield made


@pytest.mark.parametrize("line", ["+./build.sh", "./build.sh $(MAKE)", "$(MAKE) -f inner"])
def test_a_recursive_line_stays_parallel(desk, request, line):
    shell = desk.shell(f"job{id(request)}")
    write_files(shell.folder, FILES | {"Makefile": f"all:\n\t{line}\n"})
    jobs, network = shell(f"PATH={desk.base}:$PATH make -s -j3").stdout.split()
    printed = shell(f"PATH={desk.base}:$PATH meshwit make --requires 'not home' -s -j3").stdout.split()
    assert printed[0] == jobs and printed[1] != network
