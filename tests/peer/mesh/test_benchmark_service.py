"""The times at which a peer benchmarks, and its announcements; no benchmark really runs."""

import asyncio
import time

import msgspec
import pytest

from meshwit.bench.load import DeviceLoad
from meshwit.peer.mesh import benchmark_queue, benchmark_service, peer_records
from meshwit.peer.mesh.benchmark_service import BenchmarkService
from meshwit.peer.rates.activity_rates import Rate, RateBook, decode_rates
from meshwit.plugins.discovery import installed

MEASURABLE = "GustavsonMultiply"
FREE = DeviceLoad(busy_cores=0.4, cores=4, memory_available=1 << 30, plugged_in=True)
BUSY = msgspec.structs.replace(FREE, busy_cores=3.9)
ON_BATTERY = msgspec.structs.replace(FREE, plugged_in=False)


class Published(list):
    """The published records: topics, payloads, expiries."""

    def __call__(self, topic: str, payload: bytes, expires_at: int = 0) -> None:
        self.append((topic, payload, expires_at))


def in_a_loop(folder, test, when="always"):
    """Runs `test(measuring, told, book)` with an empty book of rates."""

    async def main():
        reported = Published()
        book = RateBook(folder, "hardware", installed())
        test(BenchmarkService(reported, when, lambda: {}, folder), reported, book)

    asyncio.run(main())


def test_only_local_needs_are_published(tmp_path):
    """Peers do not pass on needs of others, so that none can circulate for ever."""

    def test(found, reported, book):
        found.need_announced(benchmark_queue.encode_need([MEASURABLE]))
        assert reported == []
        found.need([MEASURABLE, "NewGuid", "Nix"])
        found.need([MEASURABLE])
        ((topic, payload, expires_at),) = reported
        assert (topic, benchmark_queue.decode_need(payload)) == (benchmark_queue.TOPIC, [MEASURABLE])
        assert 0 < expires_at - time.time() <= benchmark_queue.KEPT_S + 1

    in_a_loop(tmp_path, test)


def test_activity_without_benchmark_is_not_published(tmp_path):
    def test(found, reported, book):
        found.need(["NewGuid", "Nix"])
        found.update_load(FREE)
        assert reported == []
        assert found._next_due(book) is None

    in_a_loop(tmp_path, test)


def test_measures_when_core_is_free(tmp_path, monkeypatch):
    """A rate is for one core, and too low if that core is shared."""
    monkeypatch.setattr(benchmark_service, "BUSY_PATIENCE_S", 1e9)

    def test(found, reported, book):
        found.need_announced(benchmark_queue.encode_need([MEASURABLE]))
        assert found._next_due(book) is None, "nobody has looked yet"
        found.update_load(BUSY)
        assert found._next_due(book) is None
        found.update_load(FREE)
        assert found._next_due(book) == MEASURABLE

    in_a_loop(tmp_path, test)


def test_busy_device_is_measured_eventually(tmp_path, monkeypatch):
    """After a while: the job that needs the rate may be the one that occupies all cores."""
    monkeypatch.setattr(benchmark_service, "BUSY_PATIENCE_S", 0.0)

    def test(found, reported, book):
        found.need([MEASURABLE])
        found.update_load(BUSY)
        assert found._next_due(book) == MEASURABLE

    in_a_loop(tmp_path, test)


def test_resting_device_never_measures(tmp_path, monkeypatch):
    monkeypatch.setattr(benchmark_service, "BUSY_PATIENCE_S", 0.0)

    def test(found, reported, book):
        found.need([MEASURABLE])
        found.update_load(ON_BATTERY)
        assert found._next_due(book) is None
        found.update_load(FREE)
        assert found._next_due(book) == MEASURABLE

    in_a_loop(tmp_path, test, "plugged-in")


@pytest.mark.parametrize("known", ["before", "by another peer of this device"])
def test_known_rate_is_not_remeasured(tmp_path, known):
    def test(found, reported, book):
        rate = Rate(MEASURABLE, book.version_of(MEASURABLE), 10.0, "work/s", time.time())
        (book if known == "before" else RateBook(tmp_path, "hardware", installed())).add(rate)
        found.need([MEASURABLE])
        found.update_load(FREE)
        if known == "before":
            assert found._next_due(book) is None
            return
        due = found._next_due(book)
        assert due == MEASURABLE, "it does not know yet"
        book.read_again()
        assert book.needed([MEASURABLE], {}) == []
        found._report_rates(book)
        topic, payload, _ = reported[-1]
        assert topic == peer_records.RATES
        assert decode_rates(payload) == {MEASURABLE: (10.0, "work/s")}

    in_a_loop(tmp_path, test)


def test_requested_names_are_bounded(tmp_path):
    def test(found, reported, book):
        names = list(installed().offer.activities)
        for at in range(0, len(names), 50):
            found.need_announced(msgspec.msgpack.encode({"activities": names[at : at + 50]}))
        assert len(found._asked) <= benchmark_queue.ACTIVITIES_MAX

    in_a_loop(tmp_path, test)
