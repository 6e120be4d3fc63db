"""Jobs whose script and parameters a person types on the page: checked, planned, started, and started again."""

import asyncio
import json
import time
import urllib.error
import urllib.request

import pytest

from meshwit.files.eviction import DAY_S
from meshwit.plugins.discovery import installed
from tests.mesh.devices import wait_for
from tests.served_engine import ServedEngine

SCRIPT = """Job:Main(Int:n = 3, String:word = "x", IntCollection:more = [1], String:end)
{
    IntCollection:twice = Grid.ForEach(x in Int.Range(0, n)) => Int.Add(x, x);
    Return(twice, word, more, end);
}
Job:Other() { }
"""


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    home = tmp_path_factory.mktemp("typed")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(home / "cache"))
        with ServedEngine(home, installed(), blobs=home / "blobs", journal=home) as peer:
            yield peer


def fetch(served: ServedEngine, path: str, body: object = None) -> object:
    """The answer; the message of an error."""
    runtime = served.client.runtime
    headers = {"Authorization": f"Bearer {runtime.token}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{runtime.port}/v1/{path}", data, headers)
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as refused:
        with refused:
            return f"{refused.code}: {json.load(refused)['error']['message']}"


def test_check_returns_error_lines_and_parameters(served):
    wrong = fetch(served, "check", {"text": SCRIPT.replace("Int.Add", "Int.Ad")})
    assert [(each["line"], each["severity"]) for each in wrong["diagnostics"]] == [(3, "error")]
    assert wrong["jobs"] == []

    main, other = fetch(served, "check", {"text": SCRIPT})["jobs"]
    assert [(each["name"], each["type"], each["is_required"], each["usage"]) for each in main["parameters"]] == [
        ("n", "Int", False, "= 3"),
        ("word", "String", False, '= "x"'),
        ("more", "IntCollection", False, "= [1]"),
        ("end", "String", True, 'text in double quotes, "..."'),
    ]
    assert other == {"name": "Other", "parameters": []}


@pytest.mark.processes
def test_typed_job_runs_and_can_be_resubmitted(served, tmp_path):
    typed = {"n": "4", "more": "1:3,7", "end": "<b>12</b>"}
    job = {"text": SCRIPT, "parameters": typed, "folder": str(tmp_path)}
    assert "Int.Add" in fetch(served, "plan", job)[0]

    for _ in range(2):
        id = fetch(served, "start", job)
        results = fetch(served, f"jobs/{id}/results")
        assert results["state"] == "completed"
        assert results["results"][-1]["text"] == '[[0, 2, 4, 6], "x", [1, 2, 3, 7], "<b>12</b>"]'
        script = fetch(served, f"jobs/{id}/script")
        assert script["parameters"] == {"n": "4", "more": "[1, 2, 3, 7]", "end": "<b>12</b>"}
        job = {**script, "folder": ""}


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"parameters": {}}, "`end` (String) is missing"),
        ({"parameters": {"end": "", "n": "many"}}, "`n` (Int)"),
        ({"parameters": {"end": "", "m": "1"}}, "no parameter `m`"),
        ({"job": "Third"}, "no job `Third`"),
        ({"folder": "relative"}, "no folder relative"),
        ({"text": "Job:Main("}, "the script has errors"),
    ],
)
def test_invalid_input_is_explained(served, changes, reason):
    said = fetch(served, "start", {"text": SCRIPT, "parameters": {"end": ""}, **changes})
    assert said.startswith("409: ") and reason in said


@pytest.mark.processes
def test_number_beside_images_is_separate_result(served):
    script = 'Job:Main() { Return([Image.Color(8, 8, "#FF0000")], 3.25); }'
    results = fetch(served, f"jobs/{fetch(served, 'start', {'text': script})}/results")["results"]
    assert [(each["name"], len(each["files"]), each["text"]) for each in results] == [
        ("returned 1", 1, ""),
        ("returned 2", 0, "3.25"),
    ]


def test_only_values_that_survive_typing_are_offered_as_text(served):
    script = 'Job:Main(String:s = "x", Object:o, Double:zero = 0.0, Int:same = 1, Long:big, String:gone = "g") { }'
    typed = {"s": "", "o": '"12"', "zero": "-0.0", "same": "1", "big": str(2**53 + 1), "gone": "a\r\nb"}
    values = fetch(served, f"jobs/{fetch(served, 'start', {'text': script, 'parameters': typed})}/inputs")["values"]
    assert all(each["is_kept"] for each in values)
    texts = {each["name"]: each["text"] for each in values}
    assert texts == {"s": "", "o": None, "zero": "-0.0", "big": typed["big"], "gone": None}


def test_a_kept_value_must_exist_and_fit_the_edited_script(served):
    earlier = fetch(served, "start", {"text": "Job:Main(String:n) { }", "parameters": {"n": "12"}})
    again = {"text": "Job:Main(Int:n = 1) { }", "kept": ["n"]}
    assert 'the string "12"' in fetch(served, "start", again | {"earlier": earlier})
    assert "`n` are no longer stored" in fetch(served, "start", again | {"earlier": "0123456789"})


def test_the_values_of_an_expired_job_are_reported_as_lost(served):
    job = fetch(served, "start", {"text": 'Job:Main(String:s = "x") { }', "parameters": {"s": "y"}})
    fetch(served, f"jobs/{job}/results")
    stored = served.engine.replicated.replication.stored_jobs
    wait_for(lambda: served.ask(lambda engine: engine.services.known_jobs.running(job)) is None, "it is released")
    assert job in asyncio.run_coroutine_threadsafe(stored.expire(time.time() + 2 * DAY_S, ()), served.loop).result(30)
    assert [
        (each["name"], each["is_kept"], each["text"]) for each in fetch(served, f"jobs/{job}/inputs")["values"]
    ] == [("s", False, None)]
