"""Polls the items of jobs through the control API, which is far cheaper than a command."""

import base64
import contextlib
from typing import Any

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError
from tests.mesh.devices import wait_for


def ask(device, route, **body):
    """None if the peer refuses."""
    folder, runtime = next(iter(runtime_file.list_running(device.home)))
    with device.host.entered(), contextlib.suppress(PeerError):
        return ControlClient(folder, runtime).call(route, Any, body)
    return None


def await_job(device, title):
    def find():
        return next((job["id"] for job in device.get("jobs") if title in (job["title"], job["name"])), None)

    return wait_for(find, f"the job {title}", device)


def list_items(device, job):
    return {item["number"]: item for item in (ask(device, f"jobs/{job}/items") or {"items": []})["items"]}


def await_item(device, job, number, /, **fields):
    def find():
        item = list_items(device, job).get(number, {})
        return fields.items() <= item.items() and item

    try:
        return wait_for(find, f"item {number} with {fields}", device)
    except AssertionError as error:
        error.add_note(
            device.run_ok("items", job) + device.run_ok("logs", job) + device.run_ok("explain", job, str(number))
        )
        raise


def await_output(device, job, number, text):
    """Waits until a running item has printed a text."""

    def has_printed():
        chunk = (ask(device, f"jobs/{job}/item-output", number=number) or {}).get("chunk")
        return chunk and text.encode() in base64.b64decode(chunk["stdout"]) + base64.b64decode(chunk["stderr"])

    wait_for(has_printed, f"item {number} prints {text}", device)
