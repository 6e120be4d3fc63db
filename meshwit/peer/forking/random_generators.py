"""Gives each fork of a template its own random numbers, as a new import of the same packages would.

Packages such as Faker and scikit-learn create generators when they are imported. One that has taken its seed from the
system gets a new seed in each fork. For any other, only the import knows how to choose one. Nor can a number be
replaced that an import has drawn already, as SymPy does to keep the symbols of different processes apart.
"""

import contextlib
import os
import pickle
import random
import sys
import tempfile
import traceback
from collections.abc import Iterable, Iterator
from typing import Any, Final

_get_state: Final = random.Random.getstate
"""A subclass may override it with one that fails while its object is being built."""


class RandomGenerators:
    """The generators of `random` and NumPy that imports have created."""

    def __init__(self) -> None:
        self._of_python: dict[random.Random, object] = {}
        """Each with its state after seeding; None for those of `tempfile`, whose names need not differ afterwards."""
        self._of_numpy: list[Any] = []
        self._entropy: set[int] = set()
        self._is_repeatable = True

    @contextlib.contextmanager
    def watch(self) -> Iterator[None]:
        """Surround the imports, to learn which seeds come from the system."""
        names: Any = vars(random)
        seed, read_entropy, seed_global = random.Random.seed, names["_urandom"], random.seed

        def note_global_seed(*arguments: Any, **named: Any) -> None:
            self._is_repeatable = False
            seed_global(*arguments, **named)

        def note_identifier(size: int) -> bytes:
            self._is_repeatable = False  # as for `uuid4`, whose result all forks would share
            return bytes(read_entropy(size))

        def note_seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
            seed(generator, a, version)
            self._of_python.pop(generator, None)
            if a is None:
                is_for_names = any(frame.f_globals is vars(tempfile) for frame, _ in traceback.walk_stack(None))
                self._of_python[generator] = None if is_for_names else _get_state(generator)

        def note_entropy(size: int) -> bytes:
            data: bytes = read_entropy(size)  # NumPy asks `secrets`, which comes here
            self._entropy.add(int.from_bytes(data))
            return data

        random.Random.seed, names["_urandom"] = note_seed, note_entropy  # type: ignore[method-assign, assignment]
        random.seed, os.urandom = note_global_seed, note_identifier
        yield
        random.seed, os.urandom = seed_global, read_entropy
        random.Random.seed, names["_urandom"] = seed, read_entropy  # type: ignore[method-assign]

    def adopt(self, objects: Iterable[Any]) -> bool:
        """Find the generators among new objects, and return whether `reseed` does all that the imports would."""
        bit_generator = getattr(sys.modules.get("numpy.random"), "BitGenerator", None)
        kinds = (random.Random, bit_generator) if bit_generator else random.Random
        for found in (value for value in objects if issubclass(type(value), kinds)):
            if isinstance(found, random.Random):
                if not (isinstance(found, random.SystemRandom) or found in self._of_python):
                    return False
            elif isinstance(seed := getattr(found._seed_seq, "entropy", None), int) and seed in self._entropy:
                self._of_numpy.append(found)
            else:
                return False
        return self._is_repeatable and not (_has_chosen_global_seed() or self._has_drawn())

    def _has_drawn(self) -> bool:
        """The functions of `random` do not count. Rich calls one, and scikit-learn imports Rich if it is installed."""
        of_python = (state not in (None, _get_state(generator)) for generator, state in self._of_python.items())
        of_numpy = (
            pickle.dumps(used.state) != pickle.dumps(type(used)(used._seed_seq).state) for used in self._of_numpy
        )
        return any(of_python) or any(of_numpy)

    def reseed(self) -> None:
        """Call this in each fork. Python itself reseeds the functions of `random`."""
        for generator in self._of_python:
            generator.seed()
        for bit_generator in self._of_numpy:
            bit_generator.state = type(bit_generator)().state
        if numpy_random := sys.modules.get("numpy.random"):
            numpy_random.seed()  # this also drops a normal deviate that it has kept
        if of_torch := getattr(sys.modules.get("torch"), "default_generator", None):
            of_torch.seed()


def _has_chosen_global_seed() -> bool:
    numpy_random, of_torch = (
        sys.modules.get("numpy.random"),
        getattr(sys.modules.get("torch"), "default_generator", None),
    )
    is_numpy_seeded = numpy_random is not None and numpy_random.get_bit_generator()._seed_seq is None
    return is_numpy_seeded or (of_torch is not None and of_torch.initial_seed() < 2**32)  # the system's have 64 bits
