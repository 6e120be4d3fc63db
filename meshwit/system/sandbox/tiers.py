"""The mechanisms that confine a command, called tiers, and the command lines that start them."""

import os
import shutil
from pathlib import Path
from typing import Final

from meshwit.system import SYSTEM
from meshwit.system.sandbox.policy import DEVICES, SandboxPolicy, is_within

BUBBLEWRAP: Final = "bubblewrap"
LANDLOCK: Final = "landlock"
SEATBELT: Final = "sandbox-exec"
TIER_VARIABLE: Final = "MESHWIT_SANDBOX"
"""Names the only tier to try."""
_SEATBELT_PROFILE: Final = """(version 1)
(deny default)
(allow process-fork process-exec file-read-metadata)
(allow ipc-posix-sem)
(deny process-info*)
(allow signal (target same-sandbox))
(allow process-info* (target same-sandbox))
(allow sysctl-read (sysctl-name-prefix "hw.") (sysctl-name-prefix "machdep.cpu.") (sysctl-name-prefix "kern.os")
    (sysctl-name "kern.version" "kern.hostname" "kern.argmax" "kern.maxfilesperproc" "kern.usrstack64"))
(allow file-read* (literal "/") {readable})
(allow file-read* file-write-data (subpath "/dev/fd") {devices})
(deny file-link)
(allow file-read* file-write* (subpath (param "SCRATCH")))
"""


def candidate_tiers() -> list[str]:
    """The tiers that this system may have, the strongest first."""
    tiers = {"linux": [BUBBLEWRAP, LANDLOCK], "macos": [SEATBELT]}.get(SYSTEM.name, [])
    return [each for each in tiers if os.environ.get(TIER_VARIABLE, "") in ("", each)]


def apparmor_remedy(setting: Path = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")) -> str:
    """How to allow `bwrap` if AppArmor restricts user namespaces, as Ubuntu does since 24.04; otherwise empty."""
    try:
        if setting.read_text().strip() != "1":
            return ""
    except OSError:
        return ""
    program = shutil.which("bwrap")
    profile = (
        f"abi <abi/4.0>, profile bwrap {os.path.realpath(program or '/usr/bin/bwrap')} flags=(unconfined) {{ userns, }}"
    )
    command = f"echo '{profile}' | sudo tee /etc/apparmor.d/bwrap && sudo apparmor_parser -r /etc/apparmor.d/bwrap"
    return f"{'' if program else 'install bubblewrap, and '}let all users create namespaces through bwrap: {command}"


def bubblewrap_prefix(policy: SandboxPolicy, seccomp_fd: int) -> list[str]:
    """The words before a command that run it in new namespaces. Raises FileNotFoundError."""
    program = shutil.which("bwrap")
    if program is None:
        raise FileNotFoundError("bwrap is not installed")
    scratch, temporary = str(policy.scratch), str(policy.scratch / "tmp")
    words = [program, "--unshare-all", "--unshare-user", "--die-with-parent", "--cap-drop", "ALL"]
    words += ["--seccomp", str(seccomp_fd), "--hostname", "sandbox", "--proc", "/proc", "--dev", "/dev"]
    words += ["--bind", temporary, "/tmp", "--bind", temporary, "/dev/shm"]
    for path in (*policy.readable, str(policy.inputs)):
        real = os.path.realpath(path)
        is_alias = real != path and is_within(real, policy.readable)  # such as /bin, whose own links are relative
        words += ["--symlink", real, path] if is_alias else ["--ro-bind", path, path]
    words += ["--bind", scratch, scratch, "--chdir", scratch]
    for path in ("/proc", "/dev", "/"):  # the last two are in memory, and would escape the limits
        words += ["--remount-ro", path]
    return [*words, "--"]


def seatbelt_prefix(policy: SandboxPolicy) -> list[str]:
    """The words before a command that confine it on macOS. Paths are parameters, never part of the profile."""
    readable = {f"READ{at}": os.path.realpath(path) for at, path in enumerate((*policy.readable, str(policy.inputs)))}
    profile = _SEATBELT_PROFILE.format(
        readable=" ".join(f'(subpath (param "{name}"))' for name in readable),
        devices=" ".join(f'(literal "{each}")' for each in DEVICES),
    )
    parameters = [f"-D{name}={path}" for name, path in {**readable, "SCRATCH": str(policy.scratch)}.items()]
    return ["/usr/bin/sandbox-exec", "-p", profile, *parameters, "--"]
