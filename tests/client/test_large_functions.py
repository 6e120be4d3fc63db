"""A function with large data is packed again exactly when that data has changed."""

import collections
import logging
import time
from functools import partial

import numpy as np
import pytest

import meshwit
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.function_calls import pack_function
from meshwit.pycall.large_functions import LargeFunctions
from meshwit.pycall.pickling.value_probes import OBJECTS_MAX

pytestmark = pytest.mark.also_in("lowest")

PROGRAM = """
class Model:
    scale = 1
    def __init__(self): self.weights = np.zeros(50_000)
ARRAY, TWIN = np.zeros(100_000), np.zeros(100_000)
COLUMNS = np.zeros((300, 300), order="F")
STRIDED = np.zeros(40_000)[::2]
OBJECTS = np.array([str(number) for number in range(5000)], dtype=object)
FROZEN = np.frombuffer(BEHIND := bytearray(80_000)); FROZEN.flags.writeable = False
TABLE = {number: (number, 0.0, [1]) for number in range(5000)}
ROW = TABLE[7][2]
ROWS = [[0] * 20 for _ in range(20)]
MIXED = [*range(2000), np.zeros(3), {"model": Model()}]
MIXED.append(MIXED)
GROUPS = collections.defaultdict(list, {number: [] for number in range(2000)})
ORDERED = collections.OrderedDict.fromkeys(range(2000))
NAMES, TEXT, STEP = set(range(2000)), "a" * 100_000, 0
def read(): return ROW, ARRAY, TWIN, COLUMNS, STRIDED, OBJECTS, FROZEN, TABLE, others
def others(): return ROWS, MIXED, GROUPS, ORDERED, NAMES, TEXT, STEP
"""
CHANGES = [
    "ARRAY[54_321] = 1e-300",
    "TWIN[-1] = -0.0",
    "TWIN = ARRAY",
    "ARRAY = ARRAY.reshape(1000, 100)",
    "ARRAY = ARRAY.view(np.int64)",
    "COLUMNS[299, 1] = 1",
    "STRIDED[77] = 1",
    "OBJECTS[77] = 'other'",
    "BEHIND[-1] = 1",
    "TABLE[9] = (9, -0.0, TABLE[9][2])",
    "TABLE[4999][2][0] = True",
    "TABLE[1.0] = TABLE.pop(1)",
    "TABLE[-1] = None",
    "del TABLE[4999]",
    "ROW = ROW[:]",
    "ROWS[4].insert(0, ROWS[3].pop())",
    "MIXED[2000][1] = 1",
    "MIXED[2001]['model'].weights[5] = 1",
    "MIXED = MIXED[:]",
    "Model.scale = 2",
    "GROUPS.default_factory = set",
    "GROUPS[5].append(0)",
    "ORDERED.move_to_end(3)",
    "NAMES.remove(3); NAMES.add(-3)",
    "TEXT = TEXT[1:] + 'b'",
    "STEP += 1",
]


@pytest.fixture
def program():
    names = {"__name__": "__main__", "np": np, "collections": collections}
    exec(PROGRAM, names)
    return names


@pytest.fixture
def blobs(tmp_path):
    return BlobStore(tmp_path)


@pytest.fixture
def pack(blobs):
    return partial(LargeFunctions(expects_repeats=True).pack, blobs=blobs, main_names=frozenset())


@pytest.fixture(scope="module")
def pool():
    with meshwit.Pool(here=True) as made:
        yield made


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
def test_only_a_change_packs_again(program, pack, blobs, change):
    first = pack(program["read"])
    assert pack(program["read"]) is first
    exec(change, program)
    second = pack(program["read"])
    assert first.code != second.code == pack_function(program["read"], blobs).code
    assert pack(program["read"]) is second


def test_a_function_may_be_new_in_each_round(program, pack):
    def make(number):
        return partial(lambda data, _: data, program["TABLE"], number)

    assert pack(make(1)) is pack(make(1)) is not pack(make(2))


def test_a_removed_blob_is_stored_again(program, pack, blobs):
    blobs.path(pack(program["read"]).code).unlink()
    assert blobs.path(pack(program["read"]).code).exists()


@pytest.mark.slow
def test_very_many_objects_are_packed_each_time(pack):
    values = [range(number) for number in range(OBJECTS_MAX // 2)]
    first = pack(function := lambda: values)
    values[-1] = range(0)
    assert pack(function).code != first.code


@pytest.mark.processes
@pytest.mark.parametrize("method", ["pool", "map"])
def test_maps_see_changes_in_place(pool, method):
    array, table = np.zeros(100_000), {number: (number, [0]) for number in range(20_000)}
    run = pool.map if method == "pool" else partial(meshwit.map, here=True)
    for value in range(3):
        for _ in range(3):
            assert list(run(lambda at: (array[at], table[at][1][0]), [5, 6])) == [(value, 0), (0, value)]
        array[5] += 1
        table[6][1][0] += 1


@pytest.mark.processes
def test_slow_packing_is_reported_once_by_name(pool, caplog):
    class Slow:
        def __reduce__(self):
            time.sleep(0.3)
            return bytes, (bytes(100_000),)

    small, catalogue = [1], Slow()

    def count(_):
        return len(small) + len(catalogue)

    with caplog.at_level(logging.WARNING, "meshwit"):
        assert any(pool.map(count, [0]) == [100_001] and caplog.records for _ in range(50))
        for _ in range(5):
            pool.map(count, [0])
    [warning] = caplog.messages
    assert "`catalogue`" in warning and "import_main" in warning
