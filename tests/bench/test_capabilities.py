"""Capabilities of this device, and NVML behind its adapter."""

import ctypes
import sys
from types import SimpleNamespace

import pytest

from meshwit.bench import capabilities as module
from meshwit.bench import gpus as nvml
from meshwit.bench.capabilities import capabilities, has_opencl
from meshwit.bench.cores import usable_cores
from meshwit.bench.gpus import Gpus, probe_gpus
from meshwit.bench.memory import usable_memory_bytes
from meshwit.requirements.expressions import is_name, parse_requirement
from meshwit.requirements.resources import Gpu, device_supply
from meshwit.system import SYSTEM
from meshwit.system.linux import Linux
from meshwit.system.macos import MacOS
from meshwit.system.posix import Posix
from meshwit.system.windows import Windows

pytestmark = pytest.mark.also_in("lowest")


class NVMLError(Exception):
    """An error as NVML raises it."""


class FakeNvml:
    """A fake NVML with these GPUs, as (name, memory). A call named in `broken` raises."""

    NVMLError = NVMLError

    def __init__(self, gpus=(), broken=None):
        self.gpus = list(gpus)
        self.broken = broken or {}
        self.opened = 0

    def _call(self, name):
        if name in self.broken:
            raise self.broken[name]

    def nvmlInit(self):
        self._call("init")
        self.opened += 1

    def nvmlShutdown(self):
        self._call("shutdown")
        self.opened -= 1

    def nvmlDeviceGetCount(self):
        self._call("count")
        return len(self.gpus)

    def nvmlDeviceGetHandleByIndex(self, index):
        self._call(f"gpu {index}")
        return self.gpus[index]

    def nvmlDeviceGetName(self, handle):
        return handle[0]

    def nvmlDeviceGetMemoryInfo(self, handle):
        self._call("memory")
        return SimpleNamespace(total=handle[1])

    def nvmlSystemGetCudaDriverVersion_v2(self):
        self._call("cuda")
        return 12040


@pytest.fixture
def driver(monkeypatch):
    """Installs a fake NVML."""

    def install(*gpus, **broken):
        fake = FakeNvml(gpus, {name.replace("_", " "): error for name, error in broken.items()})
        monkeypatch.setattr(nvml, "pynvml", fake)
        monkeypatch.setattr(SYSTEM, "may_have_nvidia_driver", lambda: True)
        monkeypatch.setattr(nvml, "is_installed", lambda name: True)
        return fake

    return install


@pytest.fixture
def no_gpu(monkeypatch):
    monkeypatch.setattr(module, "probe_gpus", Gpus)


@pytest.mark.usefixtures("no_gpu")
def test_detects_local_capabilities():
    found = capabilities()
    assert found["os"] in ("linux", "windows", "macos")
    assert found["os.version"]
    assert found["cpu.cores"] == usable_cores()
    assert found["memory"] == usable_memory_bytes()
    assert found["python"] == ".".join(str(part) for part in sys.version_info[:3])
    assert (found["gpu"], found["gpu.count"]) == (False, 0)
    assert not {"gpu.name", "gpu.memory", "gpu.cuda"} & found.keys()
    assert all(is_name(name) and isinstance(value, (str, int, bool)) for name, value in found.items())
    assert parse_requirement("python >= 3.11 and memory >= 1MiB and cpu.cores >= 1 and not gpu").met_by(found)
    assert parse_requirement("os.version >= 1 and arch and hostname").met_by(found)


@pytest.mark.usefixtures("no_gpu")
@pytest.mark.parametrize(
    ("machine", "arch"),
    [("AMD64", "x86_64"), ("x86_64", "x86_64"), ("aarch64", "arm64"), ("ARM64", "arm64"), ("riscv64", "riscv64")],
)
def test_architecture_names_are_normalized(monkeypatch, machine, arch):
    monkeypatch.setattr(module.platform, "machine", lambda: machine)
    assert capabilities()["arch"] == arch


@pytest.mark.usefixtures("no_gpu")
def test_custom_properties():
    found = capabilities({"site": "berlin", "rack.unit": "7"})
    assert parse_requirement("site == 'berlin' and rack.unit >= 7").met_by(found)


@pytest.mark.parametrize("name", ["", "my site", "and", "7up"])
def test_invalid_property_name(name):
    with pytest.raises(ValueError, match="cannot be the name of a property"):
        capabilities({name: "x"})


@pytest.mark.parametrize("name", ["memory", "gpu.cuda", "os.name"])
def test_a_property_cannot_pose_as_measured(name):
    with pytest.raises(ValueError, match="is measured"):
        capabilities({name: "x"})


def test_the_largest_gpu_counts(driver):
    fake = driver(("Small", 2**33), (b"Large", 2**36))
    found = capabilities()
    assert (found["gpu"], found["gpu.count"], found["gpu.name"]) == (True, 2, "Large")
    assert (found["gpu.memory"], found["gpu.cuda"]) == (2**36, "12.4")
    assert parse_requirement("gpu and gpu.memory >= 64GiB and gpu.cuda >= 12.1").met_by(found)
    assert fake.opened == 0


@pytest.mark.parametrize(
    "broken",
    [
        {"init": NVMLError("no driver")},
        {"init": ImportError("no module")},
        {"init": FutureWarning("deprecated")},
        {"count": NVMLError("lost")},
        {"count": AttributeError("nvmlDeviceGetCount")},
        {"gpu_0": NVMLError("fallen off the bus")},
        {"shutdown": NVMLError("unknown")},
    ],
    ids=lambda broken: repr(broken),
)
def test_probe_failure_means_no_gpu(driver, broken):
    fake = driver(("Large", 2**36), **broken)
    assert probe_gpus() == Gpus()
    assert fake.opened == (1 if "shutdown" in broken else 0)


def test_unreported_gpu_fields_are_omitted(driver):
    driver(("Lost", 1), ("Large", 2**36), gpu_0=NVMLError("lost"))
    assert probe_gpus() == Gpus((Gpu("Large", 2**36),), "12.4")
    driver(("Shared", 1), memory=NVMLError("not supported"), cuda=NVMLError("not supported"))
    found = capabilities()
    assert (found["gpu"], found["gpu.name"]) == (True, "Shared")
    assert not {"gpu.memory", "gpu.cuda"} & found.keys()


def test_peaks_of_a_gpu(driver):
    """An H200: 66.9 TFLOPS and 4.9 TB/s, as its manufacturer states."""
    fake = driver(("NVIDIA H200", 141 * 10**9))
    fake.NVML_CLOCK_SM, fake.NVML_CLOCK_MEM = 1, 2
    fake.nvmlDeviceGetNumGpuCores = lambda handle: 16896
    fake.nvmlDeviceGetMaxClockInfo = lambda handle, clock: {1: 1980, 2: 3201}[clock]
    fake.nvmlDeviceGetMemoryBusWidth = lambda handle: 6144
    (gpu,) = probe_gpus().found
    assert (gpu.cores, gpu.clock_mhz, gpu.memory_clock_mhz, gpu.memory_bus_bits) == (16896, 1980, 3201, 6144)
    assert gpu.tflops == pytest.approx(66.9, rel=0.01)
    assert gpu.memory_gb_s == pytest.approx(4917, rel=0.01)


def test_unreported_peaks_are_zero(driver):
    """A missing detail never hides the GPU itself: older bindings, drivers and GPUs report less."""

    def unsupported(*arguments):
        raise NVMLError("not supported")

    fake = driver(("Old", 2**33))
    fake.NVML_CLOCK_SM = 1
    fake.nvmlDeviceGetMaxClockInfo = unsupported
    fake.nvmlDeviceGetMemoryBusWidth = lambda handle: None
    assert probe_gpus().found == (Gpu("Old", 2**33),)
    assert (Gpu("Old", 1).tflops, Gpu("Old", 1).memory_gb_s) == (0, 0)


@pytest.mark.usefixtures("no_gpu")
@pytest.mark.parametrize("metal", [False, True])
@pytest.mark.parametrize("opencl", [False, True])
def test_other_gpu_apis(monkeypatch, metal, opencl):
    monkeypatch.setattr(SYSTEM, "has_metal", lambda: metal)
    monkeypatch.setattr(module, "has_opencl", lambda: opencl)
    found = capabilities()
    assert found["gpu"] is False
    assert parse_requirement("gpu.metal").met_by(found) == metal
    assert parse_requirement("gpu.opencl").met_by(found) == opencl


@pytest.mark.parametrize(
    ("system", "machine", "metal"),
    [(MacOS, "arm64", True), (MacOS, "x86_64", False), (Linux, "arm64", False)],
)
def test_metal_on_apple_silicon(monkeypatch, system, machine, metal):
    monkeypatch.setattr("platform.machine", lambda: machine)
    assert system().has_metal() is metal


@pytest.mark.parametrize("system", [Linux, Windows, MacOS, Posix])
@pytest.mark.parametrize("installed", [False, True])
def test_opencl_is_detected_by_its_loader(monkeypatch, system, installed):
    asked = []

    def load(library):
        asked.append(library)
        if not installed:
            raise OSError(library)

    monkeypatch.setattr("meshwit.bench.capabilities.SYSTEM", system())
    monkeypatch.setattr(ctypes, "CDLL", load)
    assert has_opencl.__wrapped__() is (installed and system is not Posix)
    assert all("OpenCL" in library for library in asked)


def test_without_a_driver_nothing_is_imported(monkeypatch):
    def absent(name):
        raise OSError(name)

    monkeypatch.setattr(nvml, "SYSTEM", Linux())
    monkeypatch.setattr(ctypes, "CDLL", absent)
    monkeypatch.setattr(nvml, "pynvml", None)
    assert probe_gpus() == Gpus()


@pytest.mark.parametrize(
    ("visible", "offered"),
    [
        (None, {"0": 2, "1": 24, "MIG-c1": 10, "MIG-c2": 40}),
        ("GPU-b7", {"GPU-b7": 24}),
        ("GPU-b,0", {"GPU-b": 24, "0": 2}),
        ("MIG-c2", {"MIG-c2": 40}),
        ("MIG-GPU-c0/1/0", {"MIG-GPU-c0/1/0": 10}),
    ],
)
def test_a_uuid_offers_the_memory_of_its_card_or_instance(driver, monkeypatch, visible, offered):
    parts = {0: ("", 10, "MIG-c1"), 3: ("", 40, "MIG-c2")}
    fake = driver(("small", 2, "GPU-a4", {}), ("large", 24, "GPU-b7", {}), ("divided", 80, "GPU-c0", parts))

    def find_instance(handle, index):
        if index not in handle[3]:
            raise NVMLError
        return handle[3][index]

    fake.nvmlDeviceGetUUID = lambda handle: handle[2].encode()
    fake.nvmlDeviceGetMaxMigDeviceCount = lambda handle: 7
    fake.nvmlDeviceGetMigDeviceHandleByIndex = find_instance
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    if visible:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    assert device_supply({}, probe_gpus().found).gpus == offered
