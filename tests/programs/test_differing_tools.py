"""Which systems may run a command, given the tools that it uses."""

import pytest

from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.messages import RunRequest
from meshwit.programs.portability.differing_tools import CallerTools, SystemsUsed
from meshwit.programs.run_host import RunHost, check_device
from meshwit.system import SYSTEM

ALL = "linux windows macos android"


def list_admitted(caller, command, folder, variables=()):
    like = caller.find_like(CommandNeeds(command, folder, dict(variables)).calls)
    return " ".join(filter(like.admits, ALL.split()))


@pytest.mark.parametrize(
    ("system", "command", "admitted"),
    [
        ("linux", "ffmpeg -i sed wc > sort", ALL),
        ("linux", "./sort a; bin/sed b; uniq a; cp a b", ALL),
        ("linux", "base64 a > b", "linux windows"),
        ("linux", "cat a | uniq -ic", "linux windows"),
        ("linux", 'echo "$(wc -l < a)"', "linux windows"),
        ("linux", "/usr/bin/wc a | sed s/a/b/", "linux"),
        ("linux", "LC_ALL=C timeout 5 nice -n 3 sed p a", "linux"),
        ("linux", "nice bash -ec 'cat a | base64'", "linux windows"),
        ("linux", "grep x a", "linux macos android"),
        ("linux", "grep x a | wc", "linux"),
        ("linux", "convert a.png b.jpg", ALL),
        ("macos", "base64 a", "macos"),
        ("macos", "grep x a", "linux macos android"),
        ("android", "wc a", "android"),
        ("windows", "wc a", "linux windows"),
        ("windows", "sed p a", "windows"),
        ("windows", "wc a | sort.exe", "windows"),
        ("windows", "python a.py", ALL),
        ("freebsd", "wc a", ""),
        ("", "sed p a", ALL),
    ],
)
def test_tools_that_differ_keep_a_command_on_like_systems(system, command, admitted, tmp_path):
    assert list_admitted(CallerTools(system, lambda _: True), command, tmp_path) == admitted


def test_the_tools_of_scripts_and_functions_count(tmp_path):
    (tmp_path / "step").write_text("#!/bin/sh\nfor f; do\n  sed p $f\ndone\n")
    caller = CallerTools("macos", lambda _: True)
    assert list_admitted(caller, "./step a", tmp_path) == "macos"
    assert list_admitted(caller, "count a", tmp_path, {"BASH_FUNC_count%%": "() { wc $1; }"}) == "macos"


def test_a_job_that_cannot_mean_the_callers_tool_runs_anywhere(tmp_path):
    assert list_admitted(CallerTools("windows", lambda _: False), "sed p a", tmp_path) == ALL
    caller = CallerTools("linux", lambda _: True)
    caller.offered = {"macos"}
    assert list_admitted(caller, "sed p a", tmp_path) == ALL
    caller.offered = {"macos", "linux"}
    assert list_admitted(caller, "sed p a", tmp_path) == "linux"


def test_a_device_that_the_caller_did_not_know_refuses_for_itself(tmp_path):
    host = RunHost("far", None, tmp_path, False, {})
    check_device(RunRequest(b"wc", like_systems=("plan9", SYSTEM.name)), host, None)
    with pytest.raises(ValueError, match="behave differently"):
        check_device(RunRequest(b"wc", like_systems=("plan9",)), host, None)


def test_several_systems_are_reported_once():
    used = SystemsUsed(["linux", "", "linux"])
    assert used.take_notice() == ""
    used.add("macos")
    assert "Linux and macOS" in used.take_notice()
    used.add("windows")
    assert used.take_notice() == ""
