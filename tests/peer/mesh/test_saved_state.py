"""State saved from one start to the next; a damaged file loses that state and nothing else."""

import os
import stat

import pytest

from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.mesh.saved_state import (
    DEVICE_FILE,
    FILE,
    SavedState,
    device_id,
    load_state,
    ports_of_other_profiles,
    rest_of_device,
    save_state,
)


def test_state_round_trips_and_is_private(tmp_path):
    save_state(tmp_path, SavedState("den", 7723))
    assert load_state(tmp_path) == SavedState("den", 7723)
    if os.name == "posix":
        assert stat.S_IMODE((tmp_path / FILE).stat().st_mode) == 0o600


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        b"[]",
        b"\xff\xfe",
        b'{"port": "high"}',
        b'{"name": 7}',
        b'{"a":' * 5000,
        b'{"name": "x"' + b" " * 99999,
    ],
)
def test_corrupt_file_is_ignored(tmp_path, content):
    (tmp_path / FILE).write_bytes(content)
    assert load_state(tmp_path) == SavedState()
    assert load_state(tmp_path / "missing") == SavedState()


@pytest.mark.parametrize("port", [-1, 0, 65536, 2**40])
def test_invalid_port_is_ignored(tmp_path, port):
    (tmp_path / FILE).write_bytes(b'{"name": "a\\u001b b", "port": %d}' % port)
    assert load_state(tmp_path) == SavedState("a-b", 0)


def test_unwritable_folder_is_tolerated(tmp_path):
    save_state(tmp_path / "missing", SavedState("den"))
    assert device_id(tmp_path / "missing") == ""


def test_device_id_is_per_home(tmp_path):
    one, other = tmp_path / "one", tmp_path / "other"
    one.mkdir()
    other.mkdir()
    assert device_id(one) == device_id(one) != device_id(other)
    assert device_id(one).isalnum()


@pytest.mark.parametrize("content", [b"", b"x", b"\x00" * 20, b"!" * 20, b"a" * 2000])
def test_corrupt_device_id_is_regenerated(tmp_path, content):
    path = tmp_path / DEVICE_FILE
    path.write_bytes(content)
    path.chmod(0o600)
    made = device_id(tmp_path)
    assert made and made == device_id(tmp_path) and made.encode() != content


def test_finds_addresses_of_sibling_peers(tmp_path):
    for name, port, runs in (("1", 7723, True), ("2", 7724, True), ("3", 7725, False), ("4", 0, True)):
        folder = tmp_path / "peers" / name
        folder.mkdir(parents=True)
        save_state(folder, SavedState("", port))
        if runs:
            (folder / "control.json").write_bytes(b"{}")
    assert ports_of_other_profiles(tmp_path / "peers" / "2") == [7723]
    assert ports_of_other_profiles(tmp_path / "elsewhere" / "peers" / "1") == []


def test_options_persist_until_changed(tmp_path):
    save_state(tmp_path, SavedState("den", 7723, 3, {"site": "berlin"}, ("numpy",)))
    saved = load_state(tmp_path)
    again = saved.completed(UpOptions())
    assert (again.name, again.slots, again.properties, again.functions) == ("den", 3, {"site": "berlin"}, ("numpy",))
    other = saved.completed(UpOptions(name="attic", slots=1, properties={}, functions=()))
    assert (other.name, other.slots, other.properties, other.functions) == ("attic", 1, {}, ())


def test_reads_state_without_options(tmp_path):
    (tmp_path / FILE).write_bytes(b'{"name":"den","port":7723}')
    assert load_state(tmp_path) == SavedState("den", 7723)


def test_working_hours_persist_until_changed():
    saved = SavedState(when="idle")
    assert [saved.completed(UpOptions(when=when)).when for when in (None, "always")] == ["idle", "always"]


def test_sibling_of_resting_peer_rests(tmp_path):
    first, new, former = (tmp_path / "peers" / name for name in "123")
    for folder, state in (
        (first, SavedState(port=1, rests_until=9)),
        (new, SavedState()),
        (former, SavedState(port=2)),
    ):
        folder.mkdir(parents=True)
        save_state(folder, state)
    assert [rest_of_device(folder) for folder in (first, new, former)] == [9, 9, 0]


def test_a_meeting_point_remembers_its_options(tmp_path):
    save_state(tmp_path, SavedState(public_addresses=(("hub.example", 0),), relay_rate=0, when="never"))
    options = load_state(tmp_path).completed(UpOptions())
    assert (options.when, options.public_addresses, options.relay_rate) == ("never", (("hub.example", 0),), 0)


def test_stored_flag_for_never_is_read(tmp_path):
    (tmp_path / FILE).write_text('{"when": "idle", "never_works": true}')
    assert load_state(tmp_path) == SavedState(when="never")
