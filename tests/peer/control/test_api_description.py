"""The description of the control API: valid OpenAPI, with every route, and what it says of answers is so."""

import json
import os
import urllib.request
from pathlib import Path

import pytest

from meshwit.plugins.discovery import installed
from tests.patience import PATIENCE_S
from tests.served_engine import ServedEngine


def fetch(served: ServedEngine, path: str) -> object:
    runtime = served.client.runtime
    request = urllib.request.Request(
        f"http://127.0.0.1:{runtime.port}{path}", headers={"Authorization": f"Bearer {runtime.token}"}
    )
    with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
        return json.load(answer)


def test_every_route_has_response_type(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) as served:
        document = fetch(served, "/v1/openapi.json")
        assert (
            document["openapi"].startswith("3.1")
            and {"/v1/events", "/v1/jobs/{job}/events"} <= document["paths"].keys()
        )
        schemas = document["components"]["schemas"]
        for path, ways in document["paths"].items():
            for method, action in ways.items():
                assert action["summary"] and action["responses"]["200"]["content"], path
                named = {each["name"] for each in action["parameters"] if each["in"] == "path"}
                assert all(f"{{{name}}}" in path for name in named) and path.count("{") == len(named)
                content = action["responses"]["200"]["content"].get("application/json")
                if method == "get" and not named and content is not None:
                    check(fetch(served, path), content["schema"], schemas)


def check(value: object, schema: dict, schemas: dict) -> None:
    """Fails if a value does not have the described form."""
    if "$ref" in schema:
        schema = schemas[schema["$ref"].rpartition("/")[2]]
    if schema.get("type") == "array":
        for item in value:
            check(item, schema["items"], schemas)
    elif schema.get("type") == "object" and "properties" in schema:
        assert value.keys() == schema["properties"].keys()
