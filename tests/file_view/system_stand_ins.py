"""Gives a device of a test the files and services of a system that cannot run here."""

import contextlib
import shutil
import subprocess
import sys
from pathlib import Path


def write_files(folder, contents):
    """Create executable files, or symbolic links where the content is a path."""
    for name, content in contents.items():
        (file := folder / name).parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, Path):
            file.symlink_to(content)
        else:
            file.write_bytes(content.encode() if isinstance(content, str) else content)
            file.chmod(0o755)


def add_system_files(device, root):
    """Lay `root/usr` over the `/usr` of a configured device, and replace its `/run` and `/tmp`."""
    for name in ("usr", "run", "tmp"):
        (root / name).mkdir(parents=True, exist_ok=True)
    (root / "tmp").chmod(0o1777)
    mounts = [f"mount -n -t overlay -o lowerdir={root}/usr:/usr overlay /usr", f"mount -n --bind {root}/run /run"]
    if not any(path.startswith("/tmp/") for path in (__file__, sys.prefix, sys.base_prefix)):
        mounts.append(f"mount -n --bind {root}/tmp /tmp")
    line = " && ".join([*mounts, 'exec "$@"'])
    device.prefix = [shutil.which("unshare"), "--mount", "/bin/sh", "-c", line, "sh", *device.prefix]


@contextlib.contextmanager
def run_service(device, *arguments):
    """Run one of the `stand_in_services` in the network of a device."""
    command = [sys.executable, "-IS", str(Path(__file__).with_name("stand_in_services.py")), *map(str, arguments)]
    with device.host.popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            yield
        finally:
            process.kill()
