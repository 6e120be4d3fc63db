"""Report other languages' statements, recognized by their first tokens: `x += 1`, `int[] xs`."""

from meshwit.lang.hints.other_language_names import plain_type_for
from meshwit.lang.syntax.expression_parser import ExpressionParser
from meshwit.lang.syntax.lexer import CONSTANT, END, NAME, NUMBER, STRING
from meshwit.lang.syntax.parser_recovery import OPERAND_START, BrokenStatementError
from meshwit.lang.syntax.tree import NameNode

_TYPELESS = frozenset({"var", "let", "const", "auto"})


class OtherLanguageStatements(ExpressionParser):
    """Reads the expressions of statements, and reports statements that other languages have."""

    __slots__ = ()

    def fail_no_parentheses(self) -> None:
        pos = self.pos
        name = "Return" if self.texts[pos] == "return" else self.word(pos)
        message = f"missing parentheses after `{self.word(pos)}`"
        end = self.kinds.index(";", pos) if ";" in self.kinds[pos : pos + 12] else pos + 1
        given = self.quoted(self.starts[pos + 1], self.ends[end - 1]) or "…"
        self.fail("WIT141", message, self.gap_before(pos + 1), "expected `(`", f"write `{name}({given});`")

    def refuse_shorthand(self) -> None:
        """Reports `x += 1` and `x++`."""
        pos = self.pos
        sign, following = self.kinds[pos + 1], self.kinds[pos + 2]
        if self.starts[pos + 2] == self.ends[pos + 1] and following in ("=", sign):
            if following == sign and self.kinds[pos + 3] in OPERAND_START:
                return
            name = self.word(pos)
            by = "…" if following == "=" else "1"
            message = f"there is no `{sign}{following}`"
            self.fail("WIT133", message, self.span(pos, pos + 2), help=f"write `{name} = {name} {sign} {by};`")

    def refuse_condition(self, declared: str, name: str) -> None:
        """Report and skip `Int:n = If(…) { … } Else { … }`."""
        pos, kinds = self.pos, self.kinds
        if self.texts[pos].lower() != "if" or kinds[pos + 1] != "(" or kinds[self.after_brackets(pos + 1)] != "{":
            return
        help = f"assign the variable in the blocks: `{declared};` and `If(…) {{ {name} = …; }} Else {{ {name} = …; }}`"
        self.report("WIT143", "`If` has no value", self.span(pos), help=help)
        while self.texts[self.pos].lower() in ("if", "else", "elseif"):
            while kinds[self.pos] not in ("{", "}", ";", END):
                self.pos += 1
            if kinds[self.pos] == "{":
                self.skip_block()
        raise BrokenStatementError

    def other_language_collection(self) -> int:
        """The token after the type in `List<int>:xs` or `int[] xs`, if one starts here; otherwise 0."""
        kinds, texts, pos = self.kinds, self.texts, self.pos
        closer = ">" if kinds[pos + 1] == "<" else "]"
        end = pos + 3 if kinds[pos + 2] == closer else pos + 4 if kinds[pos + 3] == closer else 0
        if not end or (kinds[end - 2] != NAME and texts[end - 2] != "["):
            return 0
        name = end + 1 if kinds[end] == ":" else end
        return end if kinds[name] == NAME and kinds[name + 1] in ("=", ";") else 0

    def report_collection_type(self, end: int) -> tuple[NameNode, NameNode]:
        """Reports a type such as `List<int>`, which ends before a token; the type that is meant, and the name."""
        pos = self.pos
        element = self.texts[end - 2 if self.kinds[end - 2] == NAME else pos]
        type = f"{plain_type_for(element.lower())}Collection"
        name = end + 1 if self.kinds[end] == ":" else end
        span = self.span(pos, end - 1)
        help = f"write `{type}:{self.word(name)}`"
        self.report("WIT135", "a collection type is a single word", span, help=help)
        self.pos = name + 1
        return NameNode(type, span), NameNode(self.texts[name], self.span(name))

    def report_no_colon(self, pos: int) -> None:
        """Reports `Type name` without a colon; the type is at `pos`."""
        type_name, name = plain_type_for(self.word(pos)), self.word(pos + 1)
        value = " = …" if self.kinds[pos + 2] == "=" else ""
        if value and self.kinds[pos + 4] == ";":
            value = f" = {self.word(pos + 3)};"
        if self.texts[pos] in _TYPELESS:
            message, type_name = "a variable is declared with its type", self._type_at(pos + 3) if value else "Type"
        else:
            message = "missing `:` between type and name"
        self.report("WIT130", message, self.span(pos, pos + 1), help=f"write `{type_name}:{name}{value}`")

    def _type_at(self, pos: int) -> str:
        """The type of the literal or array at a token; `Type` for a value that must be computed."""
        kind = self.kinds[pos]
        if kind == "[":
            items = [at for at in range(pos + 1, self.after_brackets(pos) - 1) if self.kinds[at] != ","]
            types = {self._type_at(at) for at in items}
            return f"{types.pop()}Collection" if len(types) == 1 and "Type" not in types else "Array"
        if self.kinds[pos + 1] not in (";", ",", "]", END) and not self.starts_line(pos + 1):
            return "Type"
        if kind == NUMBER:
            return "Int" if self.texts[pos].isdigit() else "Double"
        return {STRING: "String", CONSTANT: "Bool"}.get(kind, "Type")

    def skip_block(self) -> None:
        """Skip a block without parsing it; the cursor is at its `{`."""
        open_braces = 0
        while self.kinds[self.pos] != END:
            open_braces += {"{": 1, "}": -1}.get(self.kinds[self.pos], 0)
            self.pos += 1
            if not open_braces:
                break
