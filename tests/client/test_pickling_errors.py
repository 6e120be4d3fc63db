"""The error of a call that cannot be pickled names the variable or the argument."""

import threading

import pytest

import meshwit

pytestmark = pytest.mark.processes

guard = threading.Lock()


def guarded(value):
    with guard:
        return value


def outer(value):
    return guarded(value)


def closed_over():
    own = threading.Lock()
    return lambda value: (own, value)


@pytest.mark.parametrize(
    ("function", "arguments", "named", "culprit"),
    [
        (closed_over(), (1,), {}, "the variable `own` of `<lambda>`"),
        (lambda value: outer(value), (guard,), {}, "argument 1,"),
        (len, (), {"given": guard}, "the argument `given`"),
    ],
)
def test_the_culprit_is_named(function, arguments, named, culprit):
    with meshwit.Executor(here=True) as executor, pytest.raises(TypeError, match="cannot pickle") as caught:
        executor.submit(function, *arguments, **named).result()
    assert any(culprit in note and "lock" in note for note in caught.value.__notes__)
