"""Scopes during the check of a job: visible names, slots of variables, and variables that parallel branches share."""

from itertools import chain, islice

import msgspec

from meshwit.lang.syntax.tree import Span

SUGGESTED_MAX = 1000
"""Variables that a mistyped name is compared with."""


class Space(msgspec.Struct, eq=False):
    """The storage of a job, a branch or an arrow: a row of slots."""

    depth: int
    size: int = 0

    def new_slot(self) -> int:
        """The next free slot."""
        self.size += 1
        return self.size - 1


class Variable(msgspec.Struct, eq=False):
    """A declared variable."""

    id: int
    name: str
    type: str
    space: Space
    slot: int
    span: Span
    loop_depth: int
    assigned: bool
    """True if a value was given earlier in the text."""
    always_set: bool
    """True if it was declared with a value."""
    read: bool = False
    used: bool = False
    """True if it was read elsewhere than in assignments to itself."""
    assumed: bool = False
    """True if only an assignment names it, which is reported."""
    unread_change: Span | None = None
    """The last assignment, if the variable is never read afterward."""
    items: str = ""
    """The collection that a loop takes it from, as the script names it."""
    initial: object = None
    """The literal that it was declared with, until another value is assigned."""


class Region(msgspec.Struct, eq=False):
    """A parallel block being checked, with the accesses of its branches to variables declared outside of it."""

    depth: int
    """Depth of the branches' spaces. Variables of a lower depth are shared."""
    many: bool
    """True if one body runs as many branches, so that every write to a shared variable conflicts with itself."""
    branch: int = 0
    touched: dict[int, set[int]] = msgspec.field(default_factory=dict)
    written: dict[int, set[int]] = msgspec.field(default_factory=dict)

    def contended_variables(self) -> frozenset[int]:
        """Variables that one branch writes and another touches."""
        if self.many:
            return frozenset(self.written)
        return frozenset(
            variable for variable, writers in self.written.items() if len(writers | self.touched[variable]) > 1
        )

    def owned_variables(self) -> list[tuple[int, int]]:
        """The other variables that a branch writes, as (branch from 0, variable)."""
        contended = self.contended_variables()
        return [(min(by) - 1, variable) for variable, by in self.written.items() if variable not in contended]


class Scopes:
    """The names visible at a point of a job, innermost last. No name hides another."""

    def __init__(self) -> None:
        self.space = Space(0)
        self.regions: list[Region] = []
        self.around_branches = self.space
        """The space around the innermost parallel block, where the statements of the block declare their variables."""
        self.loop_depth = 0
        self.variables: list[Variable] = []
        self.first_named: dict[str, Variable] = {}
        """The first variable of each name, visible or not."""
        self._scopes: list[dict[str, Variable]] = [{}]

    def find(self, name: str) -> Variable | None:
        """The variable of that name, if one is visible."""
        for scope in reversed(self._scopes):
            found = scope.get(name)
            if found is not None:
                return found
        return None

    def names(self) -> list[str]:
        """The visible names that were declared last, to suggest one of them."""
        newest_first = chain.from_iterable(map(reversed, reversed(self._scopes)))
        return list(islice(newest_first, SUGGESTED_MAX))[::-1]

    def declare(self, name: str, type: str, span: Span, *, with_value: bool) -> Variable:
        """Declares a variable in the innermost scope. The caller has checked that the name is free."""
        made = Variable(
            id=len(self.variables),
            name=name,
            type=type,
            space=self.space,
            slot=self.space.new_slot(),
            span=span,
            loop_depth=self.loop_depth,
            assigned=with_value,
            always_set=with_value,
        )
        self.variables.append(made)
        self.first_named.setdefault(name, made)
        self._scopes[-1][name] = made
        return made

    def forget(self) -> list[Variable]:
        """Hands all variables over, once the job is checked."""
        variables, self.variables, self.first_named = self.variables, [], {}
        return variables

    def touch(self, variable: Variable, *, write: bool) -> int:
        """Records an access; returns how many spaces up the variable is."""
        for region in self.regions:
            if variable.space.depth < region.depth:
                region.touched.setdefault(variable.id, set()).add(region.branch)
                if write:
                    region.written.setdefault(variable.id, set()).add(region.branch)
        return self.space.depth - variable.space.depth

    def push(self) -> None:
        """Opens the scope of a block."""
        self._scopes.append({})

    def pop(self) -> list[Variable]:
        """Closes the innermost scope; returns the variables declared in it."""
        return list(self._scopes.pop().values())

    def enter_space(self) -> Space:
        """Opens a space below the current one; returns the current one, for `leave_space`."""
        outer = self.space
        self.space = Space(outer.depth + 1)
        return outer

    def leave_space(self, outer: Space) -> int:
        """Closes the current space; returns its size."""
        size = self.space.size
        self.space = outer
        return size
