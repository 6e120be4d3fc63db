"""What decides whether a named map reuses a result."""

import os
import subprocess
import sys

import numpy as np
import pytest

from meshwit.pycall.call_inputs import CallTrace, InputCheck, InputLedger
from meshwit.pycall.pickling.fingerprints import fingerprint_value
from meshwit.workspace.path_stamps import CallInput, InputKind, stamp_code

SOURCE = """
import enum, functools
RATE = {"a": [1]}
class Mode(enum.Enum):
    FAST = 2
class Model:
    def weight(self, scale=3):
        return scale
@functools.cache
def helper():
    return 4
def make(offset):
    return lambda x, *, k=5: (RATE, Mode.FAST, Model().weight(), helper(), offset, x in {"p", "q", "r", "6"})
function = functools.partial(make(7), k=8)
"""


def fingerprint_source(source, file="cell"):
    exec(compile(source, file, "exec"), names := {"__name__": "__main__"})
    return fingerprint_value(names["function"])


@pytest.mark.parametrize("digit", "12345678")
def test_each_part_of_a_function_counts(digit):
    assert fingerprint_source(SOURCE.replace(digit, "9")) != fingerprint_source(SOURCE)


def test_function_location_is_ignored():
    assert fingerprint_source("\n\n# note" + SOURCE, "another cell") == fingerprint_source(SOURCE)


def test_similar_arguments_differ():
    table = np.arange(4).reshape(2, 2)
    values = [1, 1.0, True, "1", b"1", b"str 1", (1,), [1], {1}, frozenset({1}), ["tuple", 1], 0.0, -0.0]
    values += [table, table.T, table.ravel(), table.astype(float), {"a": 1, "b": 2}, {"b": 2, "a": 1}]
    assert len({fingerprint_value((value,)) for value in values}) == len(values)


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "value"),
    [
        ("pandas", "DataFrame({'a': [N], 'b': ['x']})"),
        pytest.param("torch", "nn.ParameterList([torch.full((3,), N + 0.5)])", marks=pytest.mark.only_in("torch")),
    ],
)
def test_fingerprint_is_stable_across_processes(module, value):
    pytest.importorskip(module)
    code = f"import {module}, {fingerprint_value.__module__} as f\n{SOURCE}\nfor N in 1, 2: "
    command = [sys.executable, "-c", f"{code}print(f.fingerprint_value((function, {module}.{value})).hex())"]
    one, other = (subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": n}).split() for n in "12")
    assert one == other and one[0] != one[1]


def test_result_depends_on_all_process_reads():
    same, changed = (CallInput(InputKind.CONTENT, name) for name in (b"same", b"changed"))
    traces = [CallTrace("p", 1, [same]), CallTrace("p", 2, [changed]), CallTrace("p", 2), CallTrace("lost", 2, [same])]
    check = InputCheck({}, same.__eq__)
    for trace in traces:
        check.add(trace)
    assert list(map(check.is_valid, traces)) == [True, False, False, False]


def list_outdated(calls, changed, early=()):
    """Return the calls that a change invalidates. Each is the paths that its item names, and those that it reads."""
    ledger, check, outdated = InputLedger("p"), InputCheck({}, lambda seen: seen.name != changed), []
    ledger.share(early)
    for number, (named, read) in enumerate(calls):
        ledger.add_call(named.split(), [CallInput(InputKind.CONTENT, name) for name in read.split()])
        check.add(trace := ledger.take_trace([]))
        outdated += [] if check.is_valid(trace) else [number]
    return outdated


def test_a_named_file_counts_for_the_calls_that_name_or_read_it():
    calls = [(b"a", b"a"), (b"b", b"b model"), (b"a", b""), (b"c", b"c a"), (b"d", b"d")]
    assert list_outdated(calls, b"a") == [0, 2, 3]
    assert list_outdated(calls, b"b") == [1]
    assert list_outdated(calls, b"model") == [1, 2, 3, 4]
    assert list_outdated(calls, b"a", early=[b"a"]) == [0, 1, 2, 3, 4]


def test_files_in_a_named_folder_count_for_each_item_that_names_it():
    calls = [(b"x", b"x/1"), (b"y", b"y/1"), (b"z", b"z/1"), (b"y", b"")]
    assert list_outdated(calls, b"x/1") == [0]
    assert list_outdated(calls, b"y/1") == [1, 3]


def test_only_comments_and_layout_leave_the_stamp_of_code_alone():
    assert stamp_code(b"class A:\n  x = '#a'") == stamp_code(b'# new\n\nclass A:\n    x = ("#a")  # why\n')
    different = [b"x = '#a'", b"x = '#b'", b"x = 1", b"x = 1.0", b"x = (", b"x = ["]
    assert len(set(map(stamp_code, different))) == len(different)
