"""The service files and commands of each system that start a peer when its user logs in.

This module only builds file contents and commands, for any system and on any system. `meshwit service` uses them.
"""

import plistlib
import re
from collections.abc import Mapping, Sequence
from pathlib import PurePath, PurePosixPath, PureWindowsPath
from typing import Final, Literal, NamedTuple
from xml.sax.saxutils import escape

System = Literal["linux", "macos", "windows"]

NAME: Final = "meshwit"
LABEL: Final = "meshwit.peer"
"""Label of the launchd agent."""
RESTART_AFTER_S: Final = 5
USAGE_CODE: Final = 2
"""Exit code for wrong options; a restart would not help."""
_CONFIGURES_PEER: Final = re.compile(
    r"(?i)PATH|(DY)?LD_LIBRARY_PATH|PYTHON(PATH|HOME)|LANG|LC_\w+|TZ|XDG_(CONFIG|CACHE|DATA)_HOME|"
    r"MESHWIT_(BLENDER|FFMPEG|FILE_VIEW\w*|CLUSTER_PYTHON|INTERFACES|MULTICAST|ONE_DEVICE|MACHINE|SANDBOX\w*|SCRATCH)|"
    r"MESHWIT_(CACHE|STAY_AWAKE)|"
    r"(CUDA|HIP|ROCR)_VISIBLE_DEVICES|CUDA_(DEVICE_ORDER|HOME|PATH)|\w+_NUM_THREADS|JAVA_HOME|CONDA_PREFIX|HF_HOME|"
    r"(UV|PIP)_\w+|(HTTPS?|ALL|NO)_PROXY|SSL_CERT_(FILE|DIR)|REQUESTS_CA_BUNDLE"
)


class Account(NamedTuple):
    """The user whose service it is.

    Attributes:
        home: the home folder, as text.
        uid: number of the user; not used on Windows.
        user: with the domain on Windows: `DEN\\\\anna`.
        config: `XDG_CONFIG_HOME`, if it is set.
        screen: the user is logged in at a screen; only on macOS.
        variables: the names and values that the peer starts with.
    """

    home: str
    uid: int = 0
    user: str = ""
    config: str = ""
    screen: bool = True
    variables: tuple[tuple[str, str], ...] = ()


class ServicePlan(NamedTuple):
    """Files and commands of the service on one system.

    Attributes:
        path: path of the service file.
        content: content of that file.
        prepare: commands that may fail, since what they remove may not exist.
        install: commands to run after the file is written; the first failure ends the installation.
        status: the command that shows the service to people.
        state: the command that reports whether its peer runs: the exit code is 0 and `running` is in the output.
        running: the text in the output of a service that runs.
        stop: commands before the file is removed; they may fail.
        after_removal: commands after the file is removed.
        hint: advice for the person.
        patience_s: time for which a command of `install` that fails is tried again.
        lacks_terminal_rights: the system denies a service some of what it allows a program in a terminal.
    """

    path: PurePath
    content: bytes
    prepare: tuple[tuple[str, ...], ...]
    install: tuple[tuple[str, ...], ...]
    status: tuple[str, ...]
    state: tuple[str, ...]
    running: str
    stop: tuple[tuple[str, ...], ...]
    after_removal: tuple[tuple[str, ...], ...] = ()
    hint: str = ""
    patience_s: float = 0.0
    lacks_terminal_rights: bool = False


def peer_variables(environment: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """The variables that decide what a peer finds and offers. A service gets none of them from a login shell."""
    kept = {name: value for name, value in environment.items() if _CONFIGURES_PEER.fullmatch(name)}
    return tuple((name, value) for name, value in sorted(kept.items()) if value.isprintable())


def plan(system: System, command: Sequence[str], account: Account) -> ServicePlan:
    """The plan for one system.

    Args:
        system: the operating system.
        command: python, `-m meshwit up` and the options.
        account: the user.
    """
    match system:
        case "linux":
            return _plan_systemd(command, account)
        case "macos":
            return _plan_launchd(command, account)
        case "windows":
            return _plan_scheduled_task(command, account)


# --- systemd -----------------------------------------------------------------------------------------------------


def _plan_systemd(command: Sequence[str], account: Account) -> ServicePlan:
    unit = f"{NAME}.service"
    folder = PurePosixPath(account.config or f"{account.home}/.config") / "systemd" / "user"
    systemctl = ("systemctl", "--user")
    return ServicePlan(
        path=folder / unit,
        content=systemd_unit([*command, "--plain"], account.variables).encode(),
        prepare=(),
        install=((*systemctl, "daemon-reload"), (*systemctl, "enable", unit), (*systemctl, "restart", unit)),
        status=(*systemctl, "status", "--no-pager", unit),
        state=(*systemctl, "is-active", unit),
        running="active",
        stop=((*systemctl, "disable", "--now", unit),),
        after_removal=((*systemctl, "daemon-reload"),),
        hint="it runs while you are logged in; to start it with the device: loginctl enable-linger",
    )


def systemd_unit(command: Sequence[str], variables: Sequence[tuple[str, str]] = ()) -> str:
    """A unit file (systemd.service(5)). Its output goes to the journal: `journalctl --user -u meshwit`.

    A task that runs out of memory is killed without stopping the peer (`OOMPolicy`), which reports it.
    """
    assignments = (quote_for_systemd(f"{name}={value}").replace("$$", "$") for name, value in variables)  # `$` is plain
    environment = "".join(f"Environment={assignment}\n" for assignment in assignments)
    return f"""\
[Unit]
Description=meshwit: this device in its mesh

[Service]
ExecStart={" ".join(quote_for_systemd(word) for word in command)}
{environment}Restart=on-failure
RestartSec={RESTART_AFTER_S}
RestartPreventExitStatus={USAGE_CODE}
KillMode=mixed
TimeoutStopSec=20
OOMPolicy=continue

[Install]
WantedBy=default.target
"""


def quote_for_systemd(word: str) -> str:
    """Quote a word for a command line in a unit (systemd.service(5), systemd.syntax(7)), where `%` and `$` are
    special."""
    if re.fullmatch(r"[\w@:,./+=-]+", word, re.ASCII):
        return word
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("$", "$$")
    escaped = "".join(
        one if one.isprintable() else "".join(f"\\x{byte:02x}" for byte in one.encode()) for one in escaped
    )
    return f'"{escaped}"'


# --- launchd -----------------------------------------------------------------------------------------------------


def _plan_launchd(command: Sequence[str], account: Account) -> ServicePlan:
    path = PurePosixPath(account.home) / "Library" / "LaunchAgents" / f"{LABEL}.plist"
    domain = f"{'gui' if account.screen else 'user'}/{account.uid}"
    return ServicePlan(
        path=path,
        content=launchd_agent([*command, "--log"], screen=account.screen, variables=account.variables),
        prepare=(("launchctl", "bootout", f"{domain}/{LABEL}"),),
        install=(
            ("launchctl", "enable", f"{domain}/{LABEL}"),
            ("launchctl", "bootstrap", domain, str(path)),
        ),
        status=("launchctl", "print", f"{domain}/{LABEL}"),
        state=("launchctl", "print", f"{domain}/{LABEL}"),
        running="state = running",
        stop=(("launchctl", "bootout", f"{domain}/{LABEL}"),),
        patience_s=15.0,  # launchd refuses a service for some seconds after its removal
        lacks_terminal_rights=True,
    )


def launchd_agent(command: Sequence[str], *, screen: bool = True, variables: Sequence[tuple[str, str]] = ()) -> bytes:
    """A property list (launchd.plist(5)). Without a graphical login, the service runs in the background session."""
    session = {} if screen else {"LimitLoadToSessionType": "Background"}
    return plistlib.dumps(
        session
        | {
            "Label": LABEL,
            "ProgramArguments": list(command),
            "EnvironmentVariables": dict(variables),
            "RunAtLoad": True,
            "KeepAlive": {"SuccessfulExit": False},
            "ThrottleInterval": RESTART_AFTER_S,
            "ExitTimeOut": 20,
            "ProcessType": "Interactive",  # other types are slowed down, and a peer is there to compute
        },
        sort_keys=False,
    )


# --- Task Scheduler ----------------------------------------------------------------------------------------------


def _plan_scheduled_task(command: Sequence[str], account: Account) -> ServicePlan:
    path = PureWindowsPath(account.home) / "AppData" / "Local" / NAME / "service.xml"
    python = PureWindowsPath(command[0])
    if python.name.lower() == "python.exe":
        python = python.with_name("pythonw.exe")  # opens no window; the peer itself is a python.exe again
    # The Task Scheduler restarts only a task that could not start, so another process restarts the peer.
    assignments = [f"{name}={value}" for name, value in account.variables]
    quiet = [str(python), "-m", "meshwit.cli.restarted", *assignments, *command[4:], "--log"]
    return ServicePlan(
        path=path,
        content=task_xml(quiet, account.user).encode("utf-16"),
        prepare=((*command[:3], "down", *_home_of(command)),),
        install=(
            ("schtasks", "/Create", "/TN", NAME, "/XML", str(path), "/F"),
            ("schtasks", "/Run", "/TN", NAME),
        ),
        status=("schtasks", "/Query", "/TN", NAME, "/V", "/FO", "LIST"),
        # schtasks answers in the language of the system.
        state=("powershell", "-NoProfile", "-Command", f"(Get-ScheduledTask -TaskName {NAME}).State"),
        running="Running",
        stop=(
            (*command[:3], "down", *_home_of(command)),  # `/End` alone would not let the peer say goodbye
            ("schtasks", "/End", "/TN", NAME),
            ("schtasks", "/Delete", "/TN", NAME, "/F"),
        ),
        hint="if access was denied, run it again in a terminal opened as administrator",
    )


def _home_of(command: Sequence[str]) -> list[str]:
    return ["--home", command[command.index("--home") + 1]] if "--home" in command else []


def task_xml(command: Sequence[str], user: str) -> str:
    """A task (Task Scheduler schema 1.2) that starts when the user logs on, without limits for time or battery.

    The default priority of 7 is below normal, also for memory and disks, and all tasks would inherit it.
    """
    words = " ".join(quote_for_windows(word) for word in command[1:])
    return f"""\
<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <RegistrationInfo>
    <Description>meshwit: this device in its mesh</Description>
  </RegistrationInfo>
  <Triggers>
    <LogonTrigger>
      <Enabled>true</Enabled>
      <UserId>{escape(user)}</UserId>
    </LogonTrigger>
  </Triggers>
  <Principals>
    <Principal id="owner">
      <UserId>{escape(user)}</UserId>
      <LogonType>InteractiveToken</LogonType>
      <RunLevel>LeastPrivilege</RunLevel>
    </Principal>
  </Principals>
  <Settings>
    <MultipleInstancesPolicy>IgnoreNew</MultipleInstancesPolicy>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <StartWhenAvailable>true</StartWhenAvailable>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
    <Priority>4</Priority>
    <RestartOnFailure>
      <Interval>PT1M</Interval>
      <Count>10</Count>
    </RestartOnFailure>
  </Settings>
  <Actions Context="owner">
    <Exec>
      <Command>{escape(command[0])}</Command>
      <Arguments>{escape(words)}</Arguments>
    </Exec>
  </Actions>
</Task>
"""


def quote_for_windows(word: str) -> str:
    """Quote a word so that the C runtime of Windows reads it back unchanged."""
    if word and not re.search(r'[\s"]', word):
        return word
    escaped = re.sub(r'(\\*)"', r'\1\1\\"', word)
    return '"' + re.sub(r"(\\+)$", r"\1\1", escaped) + '"'
