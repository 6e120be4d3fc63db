"""meshwit works with a Python that was compiled for an old C library, as those of uv and conda are."""

import importlib
import re

import pytest

from meshwit.system import linux_constants
from tests.file_view.system_stand_ins import write_files
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import ROOT
from tests.portability import needs_linux

pytestmark = pytest.mark.processes

ABSENT = {
    "fcntl": r"F_OFD_\w+|F_[GS]ETPIPE_SZ|F_\w*SEAL\w*|FICLONE\w*",
    "mmap": r"MADV_(NO)?HUGEPAGE|MADV_FREE",
    "os": r"O_PATH|O_TMPFILE|SEEK_(DATA|HOLE)|getrandom|memfd_create|copy_file_range|pidfd_open|setns|P_PIDFD",
    "resource": r"prlimit",
    "signal": r"pidfd_send_signal",
    "socket": r"TCP_(USER_TIMEOUT|FASTOPEN|NOTSENT_LOWAT)|IP_BIND_ADDRESS_NO_PORT",
    "time": r"CLOCK_(BOOTTIME|TAI)",
}
"""What a build for glibc 2.12 lacks, such as conda-forge's Python 3.11.0."""
GUARDED = {("linux.py", "mmap.MADV_HUGEPAGE"), ("linux.py", "os.O_TMPFILE")}
REMOVAL = f"""import re
for module, pattern in {ABSENT!r}.items():
    for name in filter(re.compile(pattern).fullmatch, dir(__import__(module))):
        delattr(__import__(module), name)
"""


def test_every_use_of_an_optional_name_has_a_fallback():
    pattern = re.compile("|".join(rf"{module}\.({names})\b" for module, names in ABSENT.items()))
    files = (ROOT / "meshwit").rglob("*.py")
    assert {(file.name, found[0]) for file in files for found in pattern.finditer(file.read_text("utf-8"))} <= GUARDED


@needs_linux("these constants")
def test_the_numbers_are_those_of_the_headers():
    known = {name: value for module in ABSENT for name, value in vars(importlib.import_module(module)).items()}
    for name in filter(str.isupper, known.keys() & vars(linux_constants)):
        assert getattr(linux_constants, name) == known[name]


@pytest.mark.parametrize("count", [1, pytest.param(2, marks=pytest.mark.long)])
def test_runs_read_and_change_files(count):
    def prepare(desk):
        write_files(desk.base, {"site/sitecustomize.py": REMOVAL})
        for device in desk.devices:
            device.variables["PYTHONPATH"] = f"{desk.base}/site:{ROOT}"

    with desk_of(count, prepare=prepare, has_peers=count > 1) as desk:
        shell = desk.shell("work", "meshwit each" + " --requires 'not home'" * (count > 1))
        shell("python -c 'import fcntl; fcntl.F_OFD_SETLK'", 1)
        assert shell("seq 3 > a; each 'wc -l {}; sed -i 1d {}' ::: a; cat a").stdout == "3 a\n2\n3\n"
