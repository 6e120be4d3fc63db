"""The log that each peer keeps for programs: what happened in the mesh and to jobs, without values and secrets."""

import json
import logging

import pytest

from meshwit.cli.hosting import json_log
from meshwit.cli.hosting.json_log import JsonLog
from tests.mesh.devices import devices, open_mesh, wait_for

pytestmark = pytest.mark.processes

SCRIPT = 'Job:Greet(String:name) { Return("Hello " + name); }\n'


def test_logs_devices_and_jobs_without_values(tmp_path):
    with devices(2, tmp_path) as (_, (first, second)):
        open_mesh([first, second])
        (tmp_path / "greet.wit").write_text(SCRIPT)
        first.run_ok("run", str(tmp_path / "greet.wit"), "--name", "otterly")
        code = first.run_ok("invite").strip()
        second.stop()
        [path] = first.home.glob("peers/*/events.jsonl")
        wait_for(lambda: '"left"' in path.read_text(), "the log tells that the other one left", first)
        first.stop()

        text = path.read_text()
        lines = [json.loads(line) for line in text.splitlines()]
        assert all({"time", "level", "source", "text"} <= line.keys() for line in lines)
        reported = [line["text"] for line in lines]
        begun, ended = (
            next(each for each in reported if "Greet" in each and word in each) for word in ("leads", "is comp")
        )
        assert (
            reported.index(begun)
            < reported.index(ended)
            < next(i for i, at in enumerate(lines) if at.get("kind") == "left")
        )
        assert "starts" in reported[0] and "stops" in reported[-1]
        assert "otterly" not in text and code not in text


def test_warnings_still_appear_and_errors_have_their_traceback(tmp_path, capsys):
    log = JsonLog(tmp_path)
    log.begin()
    try:
        try:
            raise ValueError("otter")
        except ValueError:
            logging.getLogger("meshwit.peer").exception("it failed")
    finally:
        log.end()
    logging.getLogger("meshwit.peer").info("after the end")
    [_, failed, _] = map(json.loads, (tmp_path / json_log.NAME).read_text().splitlines())
    assert failed["level"] == "error" and "ValueError: otter" in failed["traceback"]
    assert "it failed" in capsys.readouterr().err
