"""Writes the grammars of all editors from the tables of the lexer and the control flow of the language.

    python editors/generate.py

An editor colours by patterns alone: it takes a name before `:` for a type if it begins with a capital.
"""

import json
import plistlib
import re
from pathlib import Path
from typing import Any

from meshwit.lang.offer import Shape
from meshwit.lang.syntax.lexer import CONSTANTS, MARKS
from meshwit.plugins.discovery import BUILT_IN
from meshwit.plugins.registry import Registry, load_controller

HERE = Path(__file__).parent
NAME = r"[^\W\d]\w*"
BRACKETS_AND_STOPS = "()[]{};:,."


def control_words() -> list[str]:
    """The activities that steer a script: with a block, a clause of one, or the way out of one."""
    activities = Registry([load_controller(reference) for reference in BUILT_IN.values()]).offer.activities
    plain = {name: one for name, one in activities.items() if "." not in name}
    shapes = (Shape.COMPOSITE, Shape.CLAUSE)
    return sorted(name for name, one in plain.items() if one.leaves or any(f.shape in shapes for f in one.forms))


def textmate() -> dict[str, Any]:
    """The grammar for VS Code, Sublime Text and GitHub."""
    stops = [mark for mark in MARKS if mark in BRACKETS_AND_STOPS]
    operators = [mark for mark in MARKS if mark not in BRACKETS_AND_STOPS]
    patterns = [
        {"name": "comment.block.wit", "begin": "~", "end": "~"},
        {
            "name": "string.quoted.double.wit",
            "begin": '"',
            "end": '"|$',
            "patterns": [
                {"name": "constant.character.escape.wit", "match": r'\\["\\nt]'},
                {"name": "invalid.illegal.escape.wit", "match": r"\\."},
            ],
        },
        _match("constant.numeric.wit", r"\b[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?\b"),
        _match("constant.language.wit", rf"\b({'|'.join(CONSTANTS)})\b"),
        _match("storage.type.wit", r"\bJob\b(?=\s*(:|$))"),
        _match("support.type.wit", r"\b[A-Z]\w*(?=\s*:)"),
        _match("keyword.operator.word.wit", r"(?<=\w\s)in\b"),
        _match("keyword.control.wit", rf"\b({'|'.join(control_words())})\b(?=\s*([({{;]|$))"),
        _match("entity.name.function.wit", rf"\b{NAME}(?=\s*\()"),
        _match("support.class.wit", rf"\b{NAME}(?=\s*\.\s*{NAME}\s*\()"),
        _match("variable.other.wit", rf"\b{NAME}"),
        _match("keyword.operator.wit", "|".join(map(re.escape, operators))),
        _match("punctuation.wit", "|".join(map(re.escape, stops))),
    ]
    return {"name": "meshwit", "scopeName": "source.wit", "fileTypes": ["wit"], "patterns": patterns}


def _match(scope: str, pattern: str) -> dict[str, Any]:
    return {"name": scope, "match": pattern}


VIM = r"""" Vim syntax file: scripts of meshwit. Written by editors/generate.py
if exists('b:current_syntax')
  finish
endif

syntax match witVariable /[[:alpha:]_]\k*/
syntax match witFunction /[[:alpha:]_]\k*\ze\_s*(/
syntax match witType /\<\u\k*\ze\_s*:/
syntax match witNumber /\<\d\+\%(\.\d\+\)\?\%([eE][+-]\?\d\+\)\?\>/
syntax match witOperator /OPERATORS/
syntax match witPunctuation /[][(){};:,.]/
syntax match witEscape /\\["\\nt]/ contained
syntax region witString start=/"/ skip=/\\./ end=/"/ end=/$/ keepend contains=witEscape
syntax region witComment start=/\~/ end=/\~/
syntax keyword witStatement Job in
syntax keyword witControl CONTROL
syntax keyword witConstant CONSTANTS
syntax sync fromstart

highlight default link witFunction Function
highlight default link witType Type
highlight default link witNumber Number
highlight default link witOperator Operator
highlight default link witPunctuation Delimiter
highlight default link witEscape SpecialChar
highlight default link witString String
highlight default link witComment Comment
highlight default link witStatement Statement
highlight default link witControl Conditional
highlight default link witConstant Constant

let b:current_syntax = 'meshwit'
"""


def vim() -> str:
    """The syntax file for Vim and Neovim."""
    operators = sorted({character for mark in MARKS if mark not in BRACKETS_AND_STOPS for character in mark})
    escaped = "".join(f"\\{one}" if one in "-/" else one for one in operators)
    words = VIM.replace("OPERATORS", f"[{escaped}]").replace("CONSTANTS", " ".join(CONSTANTS))
    return words.replace("CONTROL", " ".join(control_words()))


def grammars() -> dict[Path, str]:
    """The text of each generated file."""
    grammar = textmate()
    return {
        HERE / "vscode" / "wit.tmLanguage.json": json.dumps(grammar, indent=2) + "\n",
        HERE / "sublime" / "wit.tmLanguage": plistlib.dumps(grammar, sort_keys=False).decode(),
        HERE / "vim" / "syntax" / "meshwit.vim": vim(),
    }


if __name__ == "__main__":
    for file, text in grammars().items():
        file.write_text(text, encoding="utf-8")
