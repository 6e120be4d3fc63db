"""Suggest fixes for calls with wrong arguments: `Image.Save("a.png", photo)`, `Transform.Sum(rows, "Price")`."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

import msgspec

from meshwit.lang.check.findings import Findings
from meshwit.lang.offer import Activity, Form, Offer, Parameter, Shape
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span

_FILE_NAME = re.compile(r"[^\s*?]+\.[A-Za-z]\w{1,4}")
_CONDITION = re.compile(r"([^\W\d]\w*)\s*(==?|!=|<>|<=?|>=?)\s*(.+)")
_OPERATORS = {"=": "==", "<>": "!="}


class Given(msgspec.Struct, frozen=True, gc=False):
    """An argument: its name if it has one, its place, its source, and the parameters' types that it fits."""

    name: str
    span: Span
    source: tree.Expression | None
    fits: Callable[[str], bool]

    @property
    def literal(self) -> object:
        """The value of a literal; None for anything else."""
        return getattr(self.source, "value", None)


class Advice(msgspec.Struct, frozen=True, gc=False):
    """A suggested call, with a reason if it replaces all argument errors."""

    help: str
    reason: str = ""


def advice(
    activity: Activity,
    form: Form,
    wanted: Sequence[Parameter],
    given: Sequence[Given],
    offer: Offer,
    findings: Findings,
) -> Advice | None:
    """The most likely intended call; None if unsure."""
    name, texts = activity.name, [findings.quoted(each.span) for each in given]
    if swapped := _swapped(wanted, given, texts):
        return Advice(f"write `{name}({', '.join(swapped)})`", f"the arguments of `{name}` are in the wrong order")
    if name == "Color" and len(given) >= 3 and all(_is_share(each.literal) for each in given):
        parts = ", ".join(str(round(255 * each.literal)) for each in given if isinstance(each.literal, int | float))
        return Advice(f"write `Color({parts})`", "the components of a colour range from 0 to 255")
    for one in given:
        if one.name and (owner := _owner_of(one.name, wanted, offer)):
            return Advice(f"write `{name}(…, {owner}: {findings.quoted(one.span).partition(':')[2].strip()}))`")
    if name == "Files.Write" and len(given) == 2 and given[1].fits("String"):
        return Advice(f"write `Files.WriteText({texts[0]}, {texts[1]})`", "`Files.Write` takes a Blob, not a string")
    if name == "Int.Range" and len(given) == 1:
        return Advice(f"write `Int.Range(0, {texts[0]})`")
    if name == "Image.Resize" and len(given) > 1 and _is_share(given[1].literal):
        help = f"write `Image.Resize({texts[0]}, Int(Image.Width({texts[0]}) * {texts[1]}))`"
        return Advice(help, "a width is a number of pixels, not a factor")
    text = given[1].literal if len(given) == 2 else None
    if not isinstance(text, str):
        return None
    if found := _CONDITION.fullmatch(text):
        condition = f"{found[1]} {_OPERATORS.get(found[2], found[2])} {found[3]}"
        return Advice(f"write `Transform.Filter(row in {texts[0]}) => row.{condition}`", "a condition is not a string")
    if any(each.shape is Shape.TRANSFORM for each in activity.forms) and given[0].fits("Array"):
        part = f".{text}" if text.isidentifier() else f"[{texts[1]}]"
        return Advice(f"write `{name}(item in {texts[0]}) => item{part}`")
    takes_file = len(wanted) > 1 and wanted[1].type in ("Blob", "Image")
    if not takes_file and f"{form.returns}.Save" in offer.activities and _FILE_NAME.fullmatch(text):
        return Advice(f"write `{form.returns}.Save({name}({texts[0]}), {texts[1]})`", f"`{name}` writes no file")
    return None


def _swapped(wanted: Sequence[Parameter], given: Sequence[Given], texts: list[str]) -> list[str]:
    """The arguments in the right order, if two are swapped."""
    if len(given) > len(wanted) or any(each.name for each in given):
        return []
    wrong = [place for place, each in enumerate(given) if not each.fits(wanted[place].type)]
    if len(wrong) != 2:
        return []
    a, b = wrong
    if not (given[a].fits(wanted[b].type) and given[b].fits(wanted[a].type)):
        return []
    texts = texts.copy()
    texts[a], texts[b] = texts[b], texts[a]
    return texts


def _is_share(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and 0 <= value <= 1


def _owner_of(name: str, wanted: Sequence[Parameter], offer: Offer) -> str:
    """`ProcessingOptions(Retries` for an argument `retries` that belongs to the options; empty for any other."""
    for parameter in wanted:
        made = offer.activities.get(parameter.type)
        for form in made.forms if made else ():
            for part in form.parameters:
                if part.name.casefold() == name.casefold():
                    return f"{parameter.type}({part.name}"
    return ""
