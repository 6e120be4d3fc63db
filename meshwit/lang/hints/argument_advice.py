"""Suggest fixes for calls with wrong arguments: `Image.Save("a.png", photo)`, `Transform.Sum(rows, "Price")`."""

import re
from collections.abc import Sequence

from meshwit.lang.hints.controller_hints import Advice, Given
from meshwit.lang.offer import Activity, Form, Offer, Parameter, Shape

_FILE_NAME = re.compile(r"[^\s*?]+\.[A-Za-z]\w{1,4}")
_CONDITION = re.compile(r"([^\W\d]\w*)\s*(==?|!=|<>|<=?|>=?)\s*(.+)")
_OPERATORS = {"=": "==", "<>": "!="}


def suggest_call(
    activity: Activity,
    form: Form,
    wanted: Sequence[Parameter],
    given: Sequence[Given],
    offer: Offer,
) -> Advice | None:
    """The most likely intended call; None if unsure."""
    name, texts = activity.name, [each.text for each in given]
    if swapped := _suggest_swap(wanted, given, texts):
        return Advice(f"write `{name}({', '.join(swapped)})`", f"the arguments of `{name}` are in the wrong order")
    for one in given:
        if one.name and (owner := _owner_of(one.name, wanted, offer)):
            return Advice(f"write `{name}(…, {owner}: {one.text.partition(':')[2].strip()}))`")
    if (fix := offer.hints.fixes.get(name)) and (fixed := fix(given)):
        return fixed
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


def _suggest_swap(wanted: Sequence[Parameter], given: Sequence[Given], texts: list[str]) -> list[str]:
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


def _owner_of(name: str, wanted: Sequence[Parameter], offer: Offer) -> str:
    """`ProcessingOptions(Retries` for an argument `retries` that belongs to the options; empty for any other."""
    for parameter in wanted:
        made = offer.activities.get(parameter.type)
        for form in made.forms if made else ():
            for part in form.parameters:
                if part.name.casefold() == name.casefold():
                    return f"{parameter.type}({part.name}"
    return ""
