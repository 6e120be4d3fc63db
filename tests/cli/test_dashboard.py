"""`meshwit dashboard`: opens the page, or says where it is."""

import json
import re
import webbrowser

import pytest

from meshwit.cli.commands.dashboard import dashboard
from meshwit.client.errors import CommandError
from meshwit.system.linux import Linux
from tests.fake_jobs import FakeJobs, ServedJobs

ADDRESS = re.compile(r"http://127\.0\.0\.1:\d+/page/#code=[0-9a-f]{32}")


@pytest.fixture
def home(tmp_path):
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")):
        yield tmp_path


def test_opens_browser_with_display(home, monkeypatch, capsys):
    opened = []
    monkeypatch.setattr(webbrowser, "open", lambda address: opened.append(address) or True)
    monkeypatch.setenv("DISPLAY", ":0")
    dashboard(home=home)

    assert ADDRESS.fullmatch(opened[0]) and capsys.readouterr().out == ""


def test_prints_address_without_display(home, monkeypatch, capsys):
    monkeypatch.setattr("meshwit.cli.commands.dashboard.SYSTEM", Linux())
    for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"):
        monkeypatch.delenv(name, raising=False)
    dashboard(home=home)
    first = capsys.readouterr().out.strip()
    dashboard(home=home, as_json=True)
    second = json.loads(capsys.readouterr().out)["address"]

    assert ADDRESS.fullmatch(first) and ADDRESS.fullmatch(second) and first != second


def test_access_level_aliases(home, capsys):
    levels = {"view": "look", "look": "look", "submit": "steer", "steer": "steer", "all": "all"}
    for spelling in levels:
        dashboard(home=home, share=spelling, may=spelling)
    with pytest.raises(CommandError, match="view, submit, all, not admin"):
        dashboard(home=home, share="admin", may="admin")
    capsys.readouterr()
    dashboard(home=home, shares=True, as_json=True)

    assert {each["name"]: each["may"] for each in json.loads(capsys.readouterr().out)} == levels
