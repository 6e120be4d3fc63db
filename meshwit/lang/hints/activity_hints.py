"""Suggestions for unknown activity names."""

from collections.abc import Collection

from meshwit.lang.check.findings import Findings
from meshwit.lang.check.scope import Scopes
from meshwit.lang.hints.corrections import choice
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.lang.hints.other_language_names import Subject, activity_for
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree

_NAMES_MAX = 17
"""Activities that a message lists."""
_CHOICES = ("if", "iif", "ifelse")


class ActivityHints:
    """Looks for the intended name among activities, jobs and variables in scope."""

    def __init__(self, offer: Offer, jobs: Collection[str], scopes: Scopes, findings: Findings) -> None:
        self.offer = offer
        self.jobs = jobs
        self.scopes = scopes
        self.findings = findings

    def of(self, call: tree.CallNode, *, alone: bool = False) -> tuple[str, str]:
        """The label and the help for an unknown activity; `alone` if the call is a statement."""
        if called := self.scopes.find(call.name.text):
            item = called.name + "".join(f"[{self.findings.quoted(each.span)}]" for each in call.arguments)
            return f"did you mean `{item}`?", "a variable has no parentheses: index it with brackets, starting at 0"
        if call.name.text.casefold() in _CHOICES and len(call.arguments) == 3:
            return "", f"`If` returns no value: {choice([self.findings.quoted(each.span) for each in call.arguments])}"
        owner, _, part = call.name.text.rpartition(".")
        variable = self.scopes.find(owner) if owner else None
        if variable is None:
            meant, help = activity_for(call.name.text, self._subject(call), self.offer, method=False)
            if call.binder is not None and meant.endswith(".Count"):  # `Transform.Count(x in xs) => x > 2`
                return f"did you mean `(Transform.Filter({self.findings.quoted(call.binder.span)}) => …).Count`?", ""
            if call.binder is not None:
                meant = meant.partition("(")[0]  # the rest is already written
            if meant or help:
                return f"did you mean `{meant}`?" if meant else "", help
            near = did_you_mean(call.name.text, [*self.offer.activities, *self.jobs])
            return near, "" if near or not owner else self._activities_of(owner)
        members = self.offer.types[variable.type].members
        same = [member for member in members if member.casefold() == part.casefold()]
        if same:
            return f"did you mean `{owner}.{same[0]}`?", "a member has no parentheses"
        meant, help = activity_for(part, Subject(owner, variable.type), self.offer, method=True)
        if alone and meant.startswith(f"{owner} + "):  # `xs.append(3);`
            value = self.findings.quoted(call.arguments[0].span) if len(call.arguments) == 1 else "value"
            return f"did you mean `{owner} = {meant.replace('[value]', f'[{value}]')};`?", help
        reason = "values have no methods, and do not change: assign a new value"
        return f"did you mean `{meant}`?" if meant else "", help or reason

    def _activities_of(self, owner: str) -> str:
        """The alternatives to an unknown `Owner.Activity`."""
        names = sorted(name.removeprefix(f"{owner}.") for name in self.offer.activities if name.startswith(f"{owner}."))
        more = f", … : `meshwit activities {owner}` lists all" if len(names) > _NAMES_MAX else ""
        return f"`{owner}` has {', '.join(names[:_NAMES_MAX])}{more}" if names else ""

    def _subject(self, call: tree.CallNode) -> Subject:
        """A call's subject: the items it iterates over, or its first argument."""
        value = call.binder.source if call.binder else call.arguments[0].value if call.arguments else None
        match value:
            case tree.VariableNode() if variable := self.scopes.find(value.name):
                return Subject(value.name, variable.type)
            case tree.LiteralNode():
                kind = self.offer.type_of(value.value).name
                return Subject("text" if kind == "String" else self.findings.quoted(value.span), kind)
        return Subject()
