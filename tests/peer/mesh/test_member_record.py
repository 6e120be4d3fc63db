"""The `member` record of this device: its capabilities, as far as the system reports them, within one record's size."""

import pytest

from meshwit.model.signed_records import RECORD_BYTES_MAX
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.mesh.peer_records import MemberProfile, decode, encode
from meshwit.peer.startup import member_profile
from meshwit.version import __version__

pytestmark = pytest.mark.processes


def of_this_device(**options) -> MemberProfile:
    return member_profile(UpOptions(**options), "den", "abc", b"chain")


def test_record_has_identity_and_capabilities():
    found = of_this_device(properties={"site": "berlin"}, when="idle", open=True)
    assert (found.name, found.device, found.chain) == ("den", "abc", b"chain")
    assert found.meshwit == __version__ and found.when == "idle" and found.open
    assert found.capabilities["site"] == "berlin"
    assert found.capabilities["memory"] > 0 and found.capabilities["cpu.cores"] >= found.slots > 0
    assert found.system.isprintable() and found.system


def test_record_round_trip():
    found = of_this_device(properties={"site": "Köln"})
    assert decode(encode(found), MemberProfile) == found


def test_configured_slots():
    assert of_this_device(slots=0).slots == 0
    assert of_this_device(slots=3).slots == 3


def test_built_in_controllers_have_package_version():
    assert of_this_device().controllers["meshwit.plugins.grid:Grid"] == __version__


def test_oversized_record_is_refused():
    many = {f"property{number}": "x" * 190 for number in range(100)}
    with pytest.raises(ValueError, match="fewer or shorter"):
        of_this_device(properties=many)
    assert len(encode(of_this_device())) < RECORD_BYTES_MAX / 2
