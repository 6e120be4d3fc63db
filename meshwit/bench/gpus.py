"""The adapter to NVML, NVIDIA's management library: lists the GPUs that the driver shows.

The distribution `nvidia-ml-py` is optional. Any problem, from a missing driver to another version, counts as "no GPU"
here; no other module deals with it.
"""

import contextlib
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Any

import msgspec

from meshwit.lazy import is_installed, lazy_module
from meshwit.requirements.resources import Gpu
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import pynvml
else:
    pynvml = lazy_module("pynvml")


class Gpus(msgspec.Struct, frozen=True):
    """All GPUs of the device in the driver's order. `cuda` is the newest CUDA that the driver runs, `12.4`."""

    found: tuple[Gpu, ...] = ()
    cuda: str = ""


def probe_gpus() -> Gpus:
    """Query the driver; never raises. Without one, takes under 1 ms and does not import `pynvml`."""
    if not (SYSTEM.may_have_nvidia_driver() and is_installed("pynvml")):
        return Gpus()
    try:
        pynvml.nvmlInit()
        try:
            return _probe()
        finally:
            pynvml.nvmlShutdown()
    except Exception:  # besides NVMLError: failed imports, functions missing in a version of the driver
        return Gpus()


@cache
def known_gpus() -> Gpus:
    """The GPUs found by the first call. A driver whose GPUs sleep takes a second to answer."""
    return probe_gpus()


def _probe() -> Gpus:
    found = []
    for index in range(pynvml.nvmlDeviceGetCount()):
        with contextlib.suppress(pynvml.NVMLError):  # fallen off the bus, or not accessible
            found.append(_read_gpu(pynvml.nvmlDeviceGetHandleByIndex(index)))
    return Gpus(tuple(found), _read_cuda_version() if found else "")


def _read_gpu(handle: Any) -> Gpu:
    return Gpu(
        _decode(pynvml.nvmlDeviceGetName(handle)),
        _read_memory(handle),
        _optional_number(lambda: pynvml.nvmlDeviceGetNumGpuCores(handle)),
        _optional_number(lambda: pynvml.nvmlDeviceGetMaxClockInfo(handle, pynvml.NVML_CLOCK_SM)),
        _optional_number(lambda: pynvml.nvmlDeviceGetMaxClockInfo(handle, pynvml.NVML_CLOCK_MEM)),
        _optional_number(lambda: pynvml.nvmlDeviceGetMemoryBusWidth(handle)),
        uuid=_read_uuid(handle),
        instances=_list_instances(handle),
    )


def _list_instances(handle: Any) -> tuple[tuple[str, int], ...]:
    found = []
    for index in range(_optional_number(lambda: pynvml.nvmlDeviceGetMaxMigDeviceCount(handle))):
        with contextlib.suppress(pynvml.NVMLError):  # an unused place, or MIG is off
            instance = pynvml.nvmlDeviceGetMigDeviceHandleByIndex(handle, index)
            found.append((_read_uuid(instance), _read_memory(instance)))
    return tuple(found)


def _read_memory(handle: Any) -> int:
    return _optional_number(lambda: pynvml.nvmlDeviceGetMemoryInfo(handle).total)


def _read_uuid(handle: Any) -> str:
    with contextlib.suppress(pynvml.NVMLError, AttributeError):
        return _decode(pynvml.nvmlDeviceGetUUID(handle))
    return ""


def _decode(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)  # bytes before 11.510


def _optional_number(ask: Callable[[], Any]) -> int:
    """Call an optional function; 0 if the driver, GPU or Python binding lacks it."""
    with contextlib.suppress(pynvml.NVMLError, AttributeError, TypeError, ValueError):
        return max(0, int(ask()))
    return 0


def _read_cuda_version() -> str:
    with contextlib.suppress(pynvml.NVMLError):
        number = int(pynvml.nvmlSystemGetCudaDriverVersion_v2())  # 1000 * major + 10 * minor
        return f"{number // 1000}.{number % 1000 // 10}"
    return ""
