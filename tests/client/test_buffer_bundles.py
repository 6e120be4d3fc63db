"""Small arrays that many calls share are sent once."""

import numpy as np
import pytest

import meshwit
from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.buffer_bundles import BufferBundles
from meshwit.pycall.pickling.call_pickles import loaded, pickled


@pytest.fixture
def send(tmp_path):
    """Return a function that gives the value as a worker gets it, its blobs, and the number of its other bytes."""
    store = BlobStore(tmp_path)
    bundles = BufferBundles(store, store.put)

    def send(value):
        head, buffers = bundles.bundle(*pickled(value))
        blobs = {part.hash for part in buffers if isinstance(part, Blob)}
        return loaded(head, buffers), blobs, len(head) + sum(len(part) for part in buffers if type(part) is memoryview)

    return send


def make_weights():
    odd = {"mask": np.ones(7, bool), "empty": np.ones(0), "columns": np.arange(6.0).reshape(2, 3).T}
    return odd | {layer: np.full(5001, layer / 3) for layer in range(50)}


def test_repeated_arrays_share_one_blob_among_arrays_that_differ(send):
    weights, stored = make_weights(), set()
    send(weights)
    for number in range(7):
        call = np.full(9, number), weights, np.full(5, -number)
        received, blobs, size = send(call)
        np.testing.assert_equal(received, call)
        assert size < 20_000 and all(array.flags.aligned for array in received[1].values())
        stored |= blobs
    assert len(stored) == 1


def test_a_sliding_window_stores_at_most_one_blob(send):
    frames = [np.full(50_000, number) for number in range(20)]
    assert len(set().union(*(send(frames[start : start + 8])[1] for start in range(12)))) <= 1


@pytest.mark.processes
def test_each_call_has_a_private_copy_of_the_current_values():
    def total(weights):
        weights[3] += 1
        return float(weights[3].sum() + weights[0].sum())

    weights, futures = make_weights(), []
    with meshwit.Executor(here=True) as executor:
        for number in range(12):
            weights[0][17] = number // 4
            futures.append(executor.submit(total, weights))
    assert [future.result() for future in futures] == [10_002 + number // 4 for number in range(12)]
