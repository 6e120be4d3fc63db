"""`meshwit check`."""

import json

import pytest

pytestmark = pytest.mark.processes

GOOD = "Job:Sum(Int:n)\n{\n    Int:m = n + 1;\n    Trace(m);\n}\n"
FAULTY = "Job:Sum(Int:n)\n{\n    Int:m = k + n;\n    Trac(m);\n}\n"
WARNED = "Job:Sum()\n{\n    Return(1);\n    Trace(2);\n}\n"


def test_valid_script_passes(cli, script):
    done = cli("check", script(GOOD))

    assert (done.returncode, done.stdout) == (0, "")
    assert "1 file: no errors" in done.stderr


def test_all_errors_are_shown_with_locations(cli, script):
    done = cli("check", script(FAULTY))

    assert done.returncode == 3
    assert "job.wit:3:13" in done.stdout
    assert "job.wit:4:5" in done.stdout
    assert "^^^^" in done.stdout
    assert "`Trace`" in done.stdout
    assert "1 file: 2 errors, 0 warnings" in done.stderr
    assert "\x1b" not in done.stdout


def test_truncated_check_counts_only_shown_errors(cli, script):
    done = cli("check", script("Job:Sum(Int:n)\n{\n" + "Trace(k);\n" * 1200 + "Trace(n);\n}\n"))

    assert "1000 errors, 0 warnings" in done.stderr.replace("1,000", "1000")


def test_color_on_terminal_or_on_request(cli, script):
    name = script(FAULTY)

    assert "\x1b[" in cli("check", name, env={"FORCE_COLOR": "1"}).stdout
    assert "\x1b[" not in cli("check", name, env={"FORCE_COLOR": "1", "NO_COLOR": "1"}).stdout


def test_warnings_do_not_fail_check(cli, script):
    done = cli("check", script(WARNED))

    assert done.returncode == 0
    assert "warning[WIT9" in done.stdout


def test_json_has_everything(cli, script):
    script(GOOD, "good.wit")
    script(FAULTY, "faulty.wit")

    done = cli("check", "--json", "good.wit", "faulty.wit")
    record = json.loads(done.stdout)

    assert done.returncode == 3
    assert record["errors"] == 2
    assert [(one["file"], one["line"], one["column"]) for one in record["diagnostics"]] == [
        ("faulty.wit", 3, 13),
        ("faulty.wit", 4, 5),
    ]
    assert {"code", "severity", "message", "help", "label"} <= record["diagnostics"][0].keys()


def test_stdin_and_a_missing_file(cli):
    done = cli("check", "-", "nothing.wit", input=FAULTY)

    assert done.returncode == 2
    assert "<stdin>:3:13" in done.stdout
    assert "there is no file nothing.wit" in done.stderr


def test_empty_file_is_a_script_error(cli, script):
    done = cli("check", script(""))

    assert done.returncode == 3
    assert "bug" not in done.stderr
