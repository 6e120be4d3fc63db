"""People, the queue, schedules, limits and usage through the commands, on two hosts."""

import csv
import json
from datetime import date, timedelta

import pytest

from tests.mesh.devices import devices, wait_for, wait_until_all_know

LATER = f"{date.today() + timedelta(days=3)} 03:00 Asia/Tokyo"
SCRIPT = """
Job:Squares(String:title = "none")
{
    ObjectCollection:roots = Grid.ForEach(each in [1, 4, 9]) => Python.Call("math:sqrt", [each]);
    Return(title);
}
"""


@pytest.mark.long
def test_two_people_share_a_mesh(tmp_path):
    script = tmp_path / "squares.wit"
    script.write_text(SCRIPT)
    with devices(2, tmp_path) as (_, (admin, member)):
        admin.up("--new", "--person", "lighting", "--functions", "math")
        admin.wait_until_up()
        token = admin.run_ok("people", "invite", "--token", "--role", "guest").strip()
        member.up("--invite", token, "--functions", "math", typed=True)
        wait_for(lambda: "your name" in member.read_log(), "it asks for a name", member)
        member.type("layout")
        member.wait_until_up()
        wait_until_all_know([admin, member])
        wait_for(lambda: [each["name"] for each in admin.get("people")] == ["lighting", "layout"], "the name arrives")
        assert "a guest may not" in member.run("people", "remove", "lighting", "--yes").stderr
        admin.run_ok("people", "set", "layout", "--role", "member", "--weight", "2")
        assert member.run_ok("people").splitlines()[1].split()[3:6] == ["member", "2", "any"]

        submitted = member.run(
            "run", "--title", "=shot", str(script), "--title", "value", "--at", LATER, "--priority", "-3"
        )
        job = submitted.stdout.strip()
        assert "this device may be off" in submitted.stderr
        row = admin.run_ok("queue").splitlines()[1].split()
        assert row[:5] == ["layout", job, "=shot", "-3", "scheduled"]
        assert json.loads(admin.run_ok("queue", "=shot", "--priority", "7", "--json"))["jobs"][0]["priority"] == 7
        later = member.run_ok("each", "--detach", "--title", "copies", "--after", job, "echo", ":::", "1").strip()
        assert (admin.job(later)["title"], admin.job(later)["done"]) == ("copies", 0)
        assert "value" in member.run_ok("resume", job)
        wait_for(lambda: admin.job(later).get("state") == "completed", "the command follows", member)
        assert "value" in member.run_ok("resume", job, "--items", "0-1")

        nightly = member.run_ok("run", str(script), "--at", LATER, "--every", "mon-fri").strip()
        member.run_ok("queue", nightly, "--title", "nightly")
        assert "every mon,tue,wed,thu,fri at 03:00 Asia/Tokyo" in admin.run_ok("status", nightly)
        assert "nightly is no longer scheduled" in admin.run("cancel", nightly).stderr
        refused = member.run("run", str(script), "--at", "25:00")
        assert refused.returncode and "is not a time" in refused.stderr
        assert member.run_ok("device", "--hours", "sat,sun", "--cores", "1").splitlines()[1].split()[1:4] == [
            "sat,sun",
            "always",
            "1",
        ]

        rows = list(csv.DictReader(admin.run_ok("usage", "--by", "job", "--csv").splitlines()))
        assert {(row["title"], row["person"]) for row in rows} == {("'=shot", "layout"), ("copies", "layout")}
        assert 'meshwit_usage_weighted_seconds{person="layout"' in admin.run_ok("metrics")
