"""Syntax highlighting for the scripts in the manual."""

from pygments.lexer import RegexLexer
from pygments.token import Comment, Keyword, Name, Number, String, Text


class WitLexer(RegexLexer):
    """Highlights `.wit` scripts. It accepts any input, because the manual also shows wrong scripts."""

    tokens = {
        "root": [
            (r"~[^~]*~", Comment),
            (r'"(\\.|[^"\\\n])*"', String),
            (r"\d+(\.\d+)?", Number),
            (r"(in|true|false|NULL)\b", Keyword),
            (r"\w+(?=:\w)", Keyword.Type),
            (r"[\w.]+(?=\()", Name.Function),
            (r"\w+|\s+|.", Text),
        ]
    }
