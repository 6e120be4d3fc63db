"""The probes: they measure, report in order, leave nothing behind, and end. No test checks the measured values."""

import itertools

import psutil
import pytest

from meshwit.bench import probe_pool, probes
from meshwit.bench.fingerprint import Hardware, cpu_model, hardware
from meshwit.bench.probe_pool import ProbePool, sum_rounds
from meshwit.bench.probe_process import Compute, Copy
from meshwit.bench.probe_workload import Mix, copy_rounds, measure_rounds
from meshwit.bench.probes import SIZES, copy_bytes, measure, others_share, probe_disk
from meshwit.bench.scores import CLASSES, is_plausible
from meshwit.system.linux import parse_cpu_model

BRIEF = Compute(count=2, round_s=0.001, limit_s=5.0)


@pytest.mark.processes
def test_probes_report_in_order(tmp_path, monkeypatch):
    for name in ("SINGLE", "ALL"):
        monkeypatch.setattr(probes, name, BRIEF)
    monkeypatch.setattr(probes, "COPY_BYTES_MAX", 1 << 20)
    monkeypatch.setattr(probes, "CREW_LIMIT_S", 60.0)
    reported = []
    measured = measure(tmp_path / "new", lambda name, value: reported.append((name, value is not None)))
    assert reported == [(name, ended) for name in CLASSES for ended in (False, True)]
    assert is_plausible(measured)
    assert measured.memory_gb_s > 0
    assert measured.disk_mb_s > 0
    assert measured.all_per_s >= measured.single_per_s
    assert 0 <= measured.others <= 1
    assert list((tmp_path / "new").iterdir()) == []


@pytest.mark.processes
def test_falls_back_to_one_core_without_processes(tmp_path, monkeypatch):
    monkeypatch.setattr(probes, "SINGLE", BRIEF)
    for name in ("executable", "_base_executable"):  # Windows starts the second
        monkeypatch.setattr(probe_pool.sys, name, str(tmp_path / "no such program"))
    measured = measure(tmp_path)
    assert measured.single_per_s > 0
    assert measured.all_per_s >= measured.single_per_s
    assert measured.memory_gb_s == 0


# --- processes -------------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_probe_processes_run_together_and_exit():
    with ProbePool(2, 60.0) as crew:
        pids = [process.pid for process in crew._processes]
        assert [len(rates) for rates in crew.run(BRIEF)] == [2, 2]
        assert len(crew.run(BRIEF, 1)) == 1
        assert len(crew.run(Copy(1 << 16, 3, 10.0), 1)[0]) == 3
        assert crew.cpu_s() > 0
    assert not any(psutil.pid_exists(pid) for pid in pids)


@pytest.mark.processes
def test_probe_processes_exit_at_deadline():
    """Every wait has a time limit, however long a process takes."""
    with pytest.raises(OSError, match="exited or timed out before it answered"), ProbePool(1, 0.0):
        pass
    with ProbePool(1, 60.0) as crew:
        crew._kill()
        with pytest.raises(OSError, match=r"."):
            crew.run(BRIEF)


@pytest.mark.processes
@pytest.mark.parametrize("module", ["this", "no_such_module_at_all"])
def test_unexpected_probe_process(module):
    with pytest.raises(OSError, match="benchmark process"), ProbePool(1, 60.0, module):
        pass


def test_rates_add_up_round_by_round():
    assert sum_rounds([[1.0, 2.0, 3.0], [10.0, 20.0]]) == [11.0, 22.0]
    assert sum_rounds([]) == []


# --- the work --------------------------------------------------------------------------------------------------


def test_workload_is_deterministic():
    mix, other = Mix(), Mix()
    assert mix.unit() == mix.unit() == other.unit()


def test_round_ends_on_a_whole_unit(monkeypatch):
    clock = itertools.count(0.0, 0.25)
    monkeypatch.setattr("meshwit.bench.probe_workload.time.perf_counter", lambda: next(clock))
    done = []
    assert measure_rounds(lambda: done.append(1), 2, 0.5, 100.0) == [4.0, 4.0]
    assert len(done) == 1 + 2 + 2  # the first one warms up
    assert len(measure_rounds(lambda: None, 100, 0.5, 0.0)) == 1


def test_copy_rate_counts_reads_and_writes(monkeypatch):
    clock = itertools.count(0.0, 0.5)
    monkeypatch.setattr("meshwit.bench.probe_workload.time.perf_counter", lambda: next(clock))
    assert copy_rounds(8000, 2, 100.0) == [pytest.approx(2 * 8000 / 0.5 / 1e9)] * 2
    assert len(copy_rounds(8000, 100, 0.0)) == 1


def test_a_small_device_copies_small_arrays(monkeypatch):
    assert 1 << 20 <= copy_bytes() <= probes.COPY_BYTES_MAX
    monkeypatch.setattr(probes, "usable_memory_bytes", lambda: 512 << 20)
    assert copy_bytes() <= 32 << 20


def test_background_load_excludes_own_usage():
    assert others_share((10.0, 100.0), (16.0, 108.0), 4.0) == 0.25
    assert others_share((10.0, 100.0), (16.0, 108.0), 7.0) == 0.0


# --- disk ------------------------------------------------------------------------------------------------------


def test_fast_disk_gets_full_probe(tmp_path):
    ticks = itertools.count(0.0, 1e-6)
    assert probe_disk(tmp_path, clock=lambda: next(ticks)) > 0
    assert list(tmp_path.iterdir()) == []


def test_a_slow_disk_is_not_waited_for(tmp_path):
    """Each reading of the clock takes a second, so no second piece is begun."""
    ticks = itertools.count(0.0, 1.0)
    looks = []

    def clock():
        looks.append(1)
        return next(ticks)

    assert probe_disk(tmp_path, clock=clock) > 0
    assert len(looks) < len(SIZES) + 4


def test_unwritable_folder_has_no_disk_score(tmp_path):
    (tmp_path / "file").touch()
    assert probe_disk(tmp_path / "file") == 0.0


# --- fingerprint -----------------------------------------------------------------------------------------------

DESKTOP = Hardware("AMD Ryzen 7", 16, 33_500_000_000, ("NVIDIA RTX 4070 11",), "linux x86_64", "cpython 3.12")


def test_local_fingerprint():
    assert hardware() == hardware()
    assert len(hardware().fingerprint) == 16
    assert cpu_model()


def test_fingerprint_inputs():
    changes = (
        {"cpu": "x"},
        {"cores": 8},
        {"memory": 2**36},
        {"gpus": ()},
        {"system": "x"},
        {"python": "x"},
        {"probes": 0},
    )
    fields = {name: getattr(DESKTOP, name) for name in Hardware.__struct_fields__}
    others = {Hardware(**fields | change).fingerprint for change in changes}
    assert len(others | {DESKTOP.fingerprint}) == 1 + len(changes)
    # The memory that the kernel reserves differs by some megabytes between starts.
    for memory in (33_400_000_000, 33_650_000_000):
        assert Hardware(**fields | {"memory": memory}).fingerprint == DESKTOP.fingerprint


@pytest.mark.parametrize(
    ("cpuinfo", "model"),
    [
        (
            "processor\t: 0\nmodel name\t: Intel(R) Core(TM) i5\nprocessor\t: 1\nmodel name\t: other\n",
            "Intel(R) Core(TM) i5",
        ),
        ("processor : 0\nHardware : BCM2835\nModel : Raspberry Pi 4 Model B\n", "Raspberry Pi 4 Model B"),
        ("CPU implementer : 0x41\nCPU part : 0xd0c\n", "cpu 0x41 0xd0c"),
        ("", ""),
    ],
)
def test_linux_cpu_info(cpuinfo, model):
    assert parse_cpu_model(cpuinfo) == model
