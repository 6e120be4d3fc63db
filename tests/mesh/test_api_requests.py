"""Requests made from the description of the control API: none makes a peer fail, whatever the values in them."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mesh.devices import devices, open_mesh

SCHEMATHESIS = Path(sys.executable).with_name("schemathesis")
LEFT_OUT = r"/v1/(leave|down|bench|events|jobs/\{job\}/(events|on-end))$"
"""These end the peer, measure it for long, answer without end, or run commands."""
SCRIPT = "Job:Doubles() { Return(Grid.ForEach(i in Int.Range(1, 10)) => i * 2); }\n"

ASK = """
import sys
from urllib.request import Request, urlopen
print(urlopen(Request(sys.argv[1], headers={"Authorization": f"Bearer {sys.argv[2]}"})).read().decode())
"""


@pytest.mark.long
def test_schema_valid_requests_never_crash_peer(tmp_path):
    with devices(1, tmp_path) as (_, [device]):
        open_mesh([device])
        (tmp_path / "doubles.wit").write_text(SCRIPT)
        device.run_ok("run", str(tmp_path / "doubles.wit"))
        [job] = json.loads(device.run_ok("jobs", "--json"))["jobs"]
        [runtime] = map(json.loads, map(Path.read_text, device.home.glob("peers/*/control.json")))
        address, header = f"http://127.0.0.1:{runtime['port']}", f"Authorization: Bearer {runtime['token']}"

        described = device.host.run([sys.executable, "-c", ASK, f"{address}/v1/openapi.json", runtime["token"]])
        document = json.loads(described)
        assert "put" in document["paths"]["/v1/uploads/{upload}"]
        for ways in document["paths"].values():
            for action in ways.values():
                for parameter in action["parameters"]:
                    if parameter["name"] == "job":
                        parameter["schema"] = {"type": "string", "enum": [job["id"], "no such job"]}
        (tmp_path / "api.json").write_text(json.dumps(document))

        tried = device.popen(
            [
                SCHEMATHESIS,
                "run",
                str(tmp_path / "api.json"),
                "--url",
                address,
                "-H",
                header,
                "-c",
                "not_a_server_error",
                "--exclude-path-regex",
                LEFT_OUT,
                "--phases",
                "coverage,fuzzing",
                "--max-examples",
                "15",
                "--seed",
                "1",
                "--generation-database",
                "none",
                "--no-color",
            ],
            cwd=tmp_path,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        said, _ = tried.communicate(timeout=300)
        assert tried.returncode == 0 and " passed" in said, said
        assert "Traceback" not in device.read_log() and device.alive() == {device.name}
