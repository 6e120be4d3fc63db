"""Refuse to pickle shared-memory torch tensors: tasks would write to a copy without the caller noticing."""

import pickle
import sys
from collections.abc import Callable
from typing import Any


class SharedTensorError(pickle.PicklingError):
    """A call holds a tensor in shared memory."""


def tensor_reducers() -> dict[type, Callable[[Any], Any]]:
    """Return the reducers for the storage of tensors. There are none unless torch is imported."""
    module = sys.modules.get("torch.storage")
    if module is None:
        return {}
    return {kind: _reduce for name in ("TypedStorage", "UntypedStorage") if (kind := getattr(module, name, None))}


def _reduce(storage: Any) -> Any:
    untyped = getattr(storage, "_untyped_storage", storage)  # the public methods of a typed storage warn
    if untyped.device.type == "cpu" and untyped.is_shared():
        raise SharedTensorError(
            "a torch tensor is in shared memory, but tasks would get a copy: pass `tensor.clone()` or "
            "`copy.deepcopy(model)` and return the changes, or share a `numpy.memmap`"
        )
    return storage.__reduce__()
