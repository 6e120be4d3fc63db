"""Views work with the resolvers, accounts, drivers and snaps of common systems.

All of those are stand-ins for documented behaviour. Their clients, such as the C library, are real.
"""

import contextlib
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.file_view.system_stand_ins import add_system_files, run_service, write_files
from tests.file_view.user_hosts import desk_of
from tests.jobs.laptop_mesh import OPTIONS, LaptopMesh
from tests.portability import require_programs

pytestmark = pytest.mark.processes

long = pytest.mark.long
SOCKETS = "run/nvidia-persistenced/socket", "run/nvidia-fabricmanager/socket", "tmp/nvidia-mps/control"
SNAP = """#!/bin/sh
grep -q 4294967295 /proc/self/uid_map || { echo 'capability cap_dac_override not found' >&2; exit 1; }
case ${0##*/}:$(pwd -P) in classic:* | *:"$HOME"/[!.]*) ;; *) cd / ;; esac
exec cat "$@"
"""
"""It fails in a user namespace. A confined snap keeps its working directory only in the visible part of the home."""
SNAPS = {
    "usr/bin/snap": SNAP,
    "snap/bin/classic": Path("/usr/bin/snap"),
    "snap/bin/confined.tool": Path("/usr/bin/snap"),
    "snap/bin/tool": Path("confined.tool"),
    "snap/classic/current/meta/snap.yaml": "name: classic\nconfinement: classic\n",
    "snap/confined/current/meta/snap.yaml": "name: confined\nconfinement: strict\n",
}
DRIVERS = {
    "usr/lib/wsl/drivers/nv.inf_amd64/libcuda.so.1.1": "int version(void) { return 560; }",
    "usr/lib/wsl/lib/libcuda.so.1": """#include <dlfcn.h>
        int version(void) {
            void *driver = dlopen("/usr/lib/wsl/drivers/nv.inf_amd64/libcuda.so.1.1", RTLD_NOW);
            return driver ? ((int (*)(void)) dlsym(driver, "version"))() : -1;
        }""",
    "run/opengl-driver/lib/libnvidia-ml.so.1": "int version(void) { return 560; }",
}


@pytest.fixture(scope="module")
def desk():
    require_programs("gcc")

    def prepare(desk):
        write_files(desk.base, {"resolv.conf": "nameserver 127.0.0.53\n"})
        for device in desk.devices:
            desk.configure(device, replaced={"/etc/resolv.conf": str(desk.base / "resolv.conf")})
            add_system_files(device, root := desk.base / f"root-{device.name}")
            services.enter_context(run_service(device, "names"))
            services.enter_context(run_service(device, "greeting", device.name, *(root / name for name in SOCKETS)))
        services.enter_context(run_service(desk.caller, "greeting", "database", 5432))
        services.enter_context(run_service(desk.caller, "accounts", desk.base / "root-d0/run/nscd/socket"))
        write_files(desk.base / "root-d0", SNAPS)
        write_files(desk.base / "root-d1", {"usr/lib/wsl/lib/nvidia-smi": "#!/bin/sh\necho 560\n"})
        for name, source in DRIVERS.items():
            (library := desk.base / "root-d1" / name).parent.mkdir(parents=True, exist_ok=True)
            subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=source, text=True, check=True)

    with contextlib.ExitStack() as services, desk_of(2, *OPTIONS, prepare=prepare) as made:
        yield made


@pytest.mark.parametrize("options", ["", "use-vc"], ids=["udp", "tcp"])
def test_a_name_lookup_counts_on_another_device(both, gates, options):
    """The caller's device must take part, or any port that both have is allowed. Its run waits for the other device."""
    done = both(f"each -N0 'RES_OPTIONS={options} getent ahosts data.test && {gates.add(both)}' ::: 1 2")
    assert done.stdout == both("getent ahosts data.test").stdout * 2
    assert "on d1" in done.stderr and not both.count_repeats()


def test_only_tcp_means_a_service_of_the_caller(away):
    connect = "import socket; socket.socket(type=socket.SOCK_{}).connect(('127.0.0.1', 5432))"
    write_files(away.folder, {"udp.py": connect.format("DGRAM"), "tcp.py": connect.format("STREAM")})
    away("each python ::: udp.py")
    assert "port 5432 of the caller's localhost" in away("each python ::: tcp.py", 1).stderr


def test_a_directory_account_exists_on_another_device(away):
    write_files(away.folder, {"who": "whoami; id -gn; echo ~labuser; getent passwd labuser | cut -d: -f1,3-"})
    assert away("each sh ::: who").stdout == away("sh who").stdout
    assert "dummy-hash" not in away("each cat ::: /etc/passwd").stdout


@long
def test_python_calls_have_the_directory_account(away):
    call = "meshwit.Executor(requires='not home').submit(lambda: pwd.getpwuid(os.getuid()).pw_name).result()"
    assert away(f'python -c "import meshwit, os, pwd; print({call})"').stdout == "labuser\n"


@long
def test_accounts_and_drivers_do_not_prevent_caching(away):
    line = "PATH=/usr/lib/wsl/lib:$PATH each --cache 'echo ~{}; head -c9 /dev/urandom | base64' ::: labuser"
    first = away(line)
    assert first.stdout.startswith("/home/labuser\n") and away(line).stdout == first.stdout, first.stderr


@pytest.mark.parametrize("library", ["libcuda.so.1", "libnvidia-ml.so.1"], ids=["wsl", "nixos"])
def test_drivers_that_ldconfig_does_not_cover(away, library):
    write_files(away.folder, {"gpu.py": f"import ctypes; print(ctypes.CDLL('{library}').version())"})
    assert away("each 'python {}; nvidia-smi' ::: gpu.py").stdout == "560\n560\n"


@pytest.mark.parametrize(("where", "device"), [("home", "d0"), ("not home", "d1")])
def test_sockets_of_drivers_are_those_of_the_device(both, where, device):
    client = "import socket, sys; s = socket.socket(socket.AF_UNIX); s.connect(sys.argv[1]); print(s.recv(9).decode())"
    write_files(both.folder, {"client.py": client})
    paths = both("ls " + " ".join(f"/{name}" for name in SOCKETS), None).stdout.split()
    assert len(paths) >= 2  # `/tmp` is not replaced if the tests run from there
    done = both(f"each --requires 'file_view and {where}' python client.py ::: {' '.join(paths)}")
    assert done.stdout.split() == [device] * len(paths)


@pytest.mark.parametrize(
    ("command", "in_place"),
    [
        ("each classic", False),
        ("each tool", True),
        ("each python indirect.py", True),
        ("MESHWIT_FILE_VIEW=off each confined.tool", True),
    ],
)
def test_snaps_run_where_they_can_see_their_files(both, desk, command, in_place):
    write_files(both.folder, {"data": "content", "indirect.py": "import os, sys; os.execvp('tool', sys.argv)"})
    done = both(f"PATH=$PATH:{desk.base}/root-d0/snap/bin; {command} ::: data")
    assert done.stdout == "content" and ("in place" in done.stderr + both.explain()) == in_place


def test_a_program_keeps_its_file_capabilities(both, desk):
    require_programs("setcap")
    program = shutil.copy(shutil.which("grep"), desk.base / "capable")
    subprocess.run(["setcap", "cap_net_raw+p", program], check=True)
    write_files(both.folder, {"show": f"{program} CapPrm /proc/self/status"})
    expected = both("sh show").stdout
    assert int(expected.split()[1], 16) and both("each --requires home sh ::: show").stdout == expected


@long
def test_only_the_ports_of_an_absent_submitter_are_refused(desk):
    program = """import socket, sys, time
time.sleep(0.6)
own = socket.create_server(("127.0.0.1", 0))
socket.create_connection(own.getsockname())
result = socket.gethostbyname("data.test")
if sys.argv[1] == "25":
    result = socket.create_connection(("127.0.0.1", 5432)).recv(9).decode()
open(sys.argv[1], "w").write(result + " ")
"""
    mesh = LaptopMesh(desk.devices, desk.shell)
    write_files((shell := mesh.shell()).folder, {"fetch.py": program})
    job, _ = mesh.start_midway(shell, "each --detach python fetch.py ::: {10..25}")
    mesh.switch_off()
    question = mesh.wait_for_state(job, "held", mesh.box)["held_question"]
    mesh.switch_on()
    assert "1 item waits for d0" in question
    mesh.wait_for_delivery(job)
    assert shell("cat {10..25}").stdout.split() == ["127.0.0.77"] * 15 + ["database"]
