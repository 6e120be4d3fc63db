"""Control flow, time and trace: the composites of the language, as generators of `control` operations."""

from meshwit.lang import control
from meshwit.lang.control import Control, Signal
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.offer import Clause
from meshwit.model.lazy_values import LazyValue
from meshwit.plugins.annotations import Arrow, Body, Bool, Condition, DeclaresString, Each, Int, Object, String
from meshwit.plugins.controller import Controller, clause, composite

_HINTS = Hints(
    synonyms={
        "Trace": "print println printf echo puts write writeline log say show display alert output fmt",
        "Pause": "sleep wait",
        "ForEach": "for foreach map select",
        "ElseIf": "elif elsif elseif",
        "Catch": "except rescue",
    },
    templates=dict.fromkeys(("Trace", "Trace.fail"), "`+` joins texts: `Trace({joined})`"),
    advice={
        "make it a parameter for `meshwit run`: `Job:Main(String:name)`": "input readline prompt scanf gets argv",
        "this makes a job fail: `Trace(reason, true);`": "raise throw assert fail error panic die",
        "write `If(x == 1) { … } ElseIf(x == 2) { … }`": "switch case match when",
        "this ends a job: `Return();`": "exit quit stop",
        "code that must always run goes after the `Try` or `Catch` block": "finally ensure",
    },
)


class Special(Controller):
    """Control flow, time and trace."""

    prefix = ""
    script_hints = _HINTS

    @composite(clauses=(Clause("ElseIf", many=True), Clause("Else")))
    def If(self, condition: Condition, body: Body, clauses: tuple[control.ClauseCall, ...] = ()) -> Control:
        """Runs its block if the condition is true, else the block of the first true `ElseIf`, else that of `Else`."""
        if (yield control.Evaluate(condition)):
            return (yield control.Run(body))
        for other in clauses:
            if not other.arguments or (yield control.Evaluate(other.arguments[0])):
                return (yield control.Run(other.body))
        return None

    @clause()
    def ElseIf(self, condition: Condition, body: Body) -> None:
        """Continues `If`: its block runs if its condition is the first true one."""

    @clause()
    def Else(self, body: Body) -> None:
        """Continues `If`: its block runs if no condition was true."""

    @composite(loop=True)
    def While(self, condition: Condition, body: Body) -> Control:
        """Runs its block as long as the condition is true."""
        while (yield control.Evaluate(condition)):
            if (yield control.Run(body)) is Signal.BREAK:
                break

    @composite(loop=True)
    def Loop(self, times: Int, body: Body) -> Control:
        """Runs its block the given number of times."""
        if times < 0:
            yield control.Fail(f"Loop cannot run {times} times: the count must not be negative")
        for _ in range(times):
            if (yield control.Run(body)) is Signal.BREAK:
                break

    @composite(loop=True, takes_lazy=True)
    def ForEach(self, each: Each, body: Body) -> Control:
        """Runs its block for every item, in order."""
        for item in each.lazy_items() if isinstance(each, LazyValue) else each:
            if (yield control.Run(body, item)) is Signal.BREAK:
                break

    @composite(name="ForEach", takes_lazy=True)
    def transform(self, each: Each, arrow: Arrow) -> Control:
        """Applies a call to every item at the leader, in order. Returns the collection of results."""
        return (yield control.ApplyEach(arrow, each))

    @composite()
    def Invoke(self, body: Body) -> Control:
        """Runs its block: statements that belong together."""
        return (yield control.Run(body))

    @composite(inside_loop=True, leaves=True)
    def Break(self) -> Control:
        """Leaves the innermost loop."""
        yield from ()
        return Signal.BREAK

    @composite(inside_loop=True, leaves=True)
    def Continue(self) -> Control:
        """Continues with the next iteration of the innermost loop."""
        yield from ()
        return Signal.CONTINUE

    @composite(leaves=True)
    def Return(self, *values: Object) -> Control:
        """Ends the job and returns the values to the caller."""
        yield control.Leave(values)

    @composite(clauses=(Clause("Catch"),))
    def Try(self, body: Body, clauses: tuple[control.ClauseCall, ...] = ()) -> Control:
        """Runs its block; if an activity fails there, runs the block of `Catch` with the reason."""
        try:
            return (yield control.Run(body))
        except control.Failed as failed:
            message = failed.failure.message
        return (yield control.Run(clauses[0].body, message)) if clauses else None

    @clause()
    def Catch(self, body: Body, error: DeclaresString = None) -> None:
        """Continues `Try`: its block runs if the block of `Try` failed; the variable holds the reason."""

    @composite(leader=True)
    def Pause(self, milliseconds: Int, text: String = "") -> Control:
        """Waits; `text` is shown to the job's watchers as the reason."""
        yield from _wait("Pause", milliseconds, text)

    @composite(name="Delay", aliases=("Delayed",), leader=True)
    def delay(self, milliseconds: Int, body: Body) -> Control:
        """Waits, then runs its block once."""
        yield from _wait("Delay", milliseconds, "")
        return (yield control.Run(body))

    @composite(loop=True, leader=True)
    def Timer(self, interval: Int, body: Body, total: Int | None = None) -> Control:
        """Runs its block every `interval` milliseconds, for `total` milliseconds or until `Break`."""
        if interval <= 0:
            yield control.Fail(f"Timer needs an interval of at least 1 ms, it is {interval}")
        if total is not None and total < 0:
            yield control.Fail(f"Timer cannot run for {total} ms: times must not be negative")
        rounds = 0
        while total is None or (rounds + 1) * interval <= total:
            rounds += 1
            yield control.Sleep(interval, "", since_last=True)
            if (yield control.Run(body)) is Signal.BREAK:
                break

    @composite(leader=True)
    def Trace(self, value: Object, fail: Bool = False) -> Control:
        """Sends the text of a value to the watchers of the job; with `fail` the job then fails."""
        text = yield control.Text(value)
        yield control.Emit(text)
        if fail:
            yield control.Fail(text)


_HINTS = Hints(synonyms={"Parallel.ForEach": "for"})


class Parallel(Controller):
    """Blocks that run in parallel."""

    script_hints = _HINTS

    @composite(parallel=True, branches=True)
    def Invoke(self, body: Body) -> Control:
        """Runs the statements of its block in parallel and waits for all of them."""
        return _first_exit((yield control.RunStatements(body)))

    @composite(parallel=True, loop=True)
    def ForEach(self, each: Each, body: Body) -> Control:
        """Runs its block for all items in parallel and waits for all of them."""
        yield control.RunAll(body, each)


class Transform(Controller):
    """Calls applied to collections at the leader."""

    @composite(takes_lazy=True)
    def ForEach(self, each: Each, arrow: Arrow) -> Control:
        """Applies a call to every item at the leader, in order. Returns the collection of results."""
        return (yield control.ApplyEach(arrow, each))


def _first_exit(signals: list[Signal | None]) -> Signal | None:
    return next((signal for signal in signals if signal is not None), None)


def _wait(what: str, milliseconds: int, text: str) -> Control:
    if milliseconds < 0:
        yield control.Fail(f"{what} cannot wait {milliseconds} ms: times must not be negative")
    yield control.Sleep(milliseconds, text)
