"""Parser of statements and blocks. It also reports the statements of other languages.

A broken statement is reported once and left out of its block; reading continues at the next one.
"""

from meshwit.lang.hints.other_language_names import plain_type_for
from meshwit.lang.hints.other_language_statements import OtherLanguageStatements
from meshwit.lang.syntax.lexer import CONSTANT, END, NAME, NUMBER, STRING, SourceLimits, Tokens
from meshwit.lang.syntax.parser_recovery import OPERAND_START, BrokenStatementError
from meshwit.lang.syntax.tree import (
    AssignmentNode,
    BinaryNode,
    BlockNode,
    CallNode,
    ChangeNode,
    CompositeNode,
    DeclarationNode,
    Expression,
    IndexNode,
    MemberNode,
    NameNode,
    PerformNode,
    Statement,
    TransformNode,
    VariableNode,
)

_OTHER_LANGUAGE_STARTS = frozenset({"else", "Else", "for", "For", "return", "Return", "do", "Do"})
_HEADS = {
    name.lower(): name
    for name in (
        *("If", "ElseIf", "Else", "While", "Loop", "ForEach", "Try", "Catch", "Invoke", "Delay", "Timer"),
        *("Parallel.ForEach", "Parallel.Invoke"),
    )
} | {"for": "ForEach"}
"""Activities with a block, by lowercase name."""
_TAKES_ARGUMENTS = frozenset({"Return", "return", "Trace", "Pause", "Delay", "print"})
_ARITHMETIC = frozenset("+-*/%")


class StatementParser(OtherLanguageStatements):
    """Reads statements at the cursor.

    Attributes:
        job_opener: index of the `{` of the job being read.
        depth: the number of open blocks.
        without_braces: the place of an `Else` that continues an `If` without braces; -1 if there is none.
    """

    __slots__ = ("depth", "job_opener", "without_braces")

    def __init__(self, text: str, tokens: Tokens, limits: SourceLimits) -> None:
        super().__init__(text, tokens, limits)
        self.depth = 0
        self.job_opener = 0
        self.without_braces = -1

    # --- blocks --------------------------------------------------------------------------------------------------

    def block(self) -> BlockNode:
        """The block `{ statements }`; the cursor is at the brace. Raises nothing: a broken statement is left out."""
        opener = self.pos
        kinds, texts = self.kinds, self.texts
        self.pos = opener + 1
        self.depth += 1
        if self.depth > self.limits.block_depth:
            return self._skip_deep_block(opener)
        statements: list[Statement] = []
        while True:
            pos = self.pos
            kind = kinds[pos]
            if kind == "}":
                self.pos = pos + 1
                break
            if kind == END or (texts[pos] in ("Job", "job") and self.begins_job(pos)):
                if kind != END and self._skip_inner_job():
                    continue
                self._report_open_block()
                break
            try:
                statement = self._parse_statement()
                if statement is not None:
                    statements.append(statement)
            except BrokenStatementError:
                self._synchronise(pos)
        self.depth -= 1
        return BlockNode(tuple(statements), (self.starts[opener], self.ends[self.pos - 1]))

    def _skip_deep_block(self, opener: int) -> BlockNode:
        """Reports and skips a block that is nested too deeply."""
        message = f"blocks are nested more than {self.limits.block_depth} deep"
        self.report("WIT151", message, self.span(opener), help="move the inner ones into a job and call it")
        self.pos = opener
        self.skip_block()
        self.depth -= 1
        return BlockNode((), self.span(opener, self.pos - 1))

    def _skip_inner_job(self) -> bool:
        """If indentation shows a nested job, report it and parse it for its own errors."""
        pos = self.pos
        if not self.starts_line(pos) or self.indent(pos) <= self.indent(self.job_opener):
            return False
        self.report(
            "WIT144", "this job is inside another job", self.span(pos), help="jobs follow one another in the file"
        )
        self.pos += 1
        while self.kinds[self.pos] not in ("{", "}", END) and not self.begins_job(self.pos):
            self.pos += 1
        if self.kinds[self.pos] == "{":
            self.block()
        return True

    def _report_open_block(self) -> None:
        """Reports that a block is never closed, once for all open blocks."""
        if self.depth > 1:
            return  # the job's own block reports it, at the brace that the layout points to
        opener = self.unclosed_brace(self.job_opener)
        here = f"found {self.shown(self.pos)} before its `}}`"
        self.reported = -1
        self.report("WIT102", "this `{` is never closed", self.span(opener), here)

    def _synchronise(self, began: int) -> None:
        """Skips from a broken statement, which began at `began`, to the place where the next one can begin."""
        kinds = self.kinds
        depth = len(self.openers)
        while True:
            pos = self.pos
            kind = kinds[pos]
            if kind in ("}", END):
                break
            if kind == "{":
                self.openers.clear()
                self.block()  # parse for its own errors
                break
            if pos > began and (self.begins_statement(pos) or self.begins_job(pos)):
                break
            self.pos = pos + 1
            if kind == ";":
                break
            if kind in ("(", "["):
                depth += 1
                self.openers.append(pos)
            elif kind in (")", "]") and depth:
                depth -= 1
                self.openers.pop()
        self.openers.clear()

    # --- statements ----------------------------------------------------------------------------------------------

    def _parse_statement(self) -> Statement | None:
        """The next statement; None for a stray `;`, or if an error left nothing to keep."""
        pos = self.pos
        kind = self.kinds[pos]
        if kind == NAME:
            following = self.kinds[pos + 1]
            if following == ":":
                return self._parse_declaration()
            if following == "=":
                return self._parse_assignment()
            if following in ("<", "[") and (end := self.other_language_collection()):
                return self._finish_declaration(*self.report_collection_type(end))
            if self.texts[pos] in _OTHER_LANGUAGE_STARTS:
                self._recover_other_syntax()
            elif following in _ARITHMETIC:
                self.refuse_shorthand()
            if following == NAME and self.texts[self.pos].lower() in ("else", "try", "catch"):
                self.pos += 1
                at = self.span(pos)
                return self._recover_missing_braces(CallNode(NameNode(self.texts[pos], at), (), None, False, at))
            if following not in ("(", ";", ".", "{") and not self.starts_line(pos + 1):
                if following == NAME and self.kinds[pos + 2] in ("=", ";"):
                    return self._recover_missing_colon()
                if following in (NUMBER, STRING, CONSTANT):
                    self.fail_no_parentheses()
        elif kind == ";":
            self.pos = pos + 1
            return None
        elif kind == "{":
            return self._recover_bare_block()
        elif kind not in OPERAND_START:
            self._fail_no_statement()
        return self._parse_call_statement()

    def _parse_declaration(self) -> DeclarationNode:
        """The declaration `Type:name;` or `Type:name = value;`."""
        pos = self.pos
        starts, ends = self.starts, self.ends
        type_name = NameNode(self.texts[pos], (starts[pos], ends[pos]))
        self.pos = pos + 2
        if self.kinds[pos + 2] == NAME:
            name = NameNode(self.texts[pos + 2], (starts[pos + 2], ends[pos + 2]))
            self.pos = pos + 3
        else:
            name = self.parse_plain_name("the variable's name")
        return self._finish_declaration(type_name, name)

    def parse_plain_name(self, what: str) -> NameNode:
        """A name without dots, for a declaration."""
        pos = self.pos
        kind = self.kinds[pos]
        if kind == CONSTANT:
            message = f"`{self.texts[pos]}` is a value and cannot be {what}"
            self.report("WIT142", message, self.span(pos), help="choose another name")
        elif kind != NAME:
            label = f"expected a name, found {self.shown(pos)}"
            self.fail("WIT108", f"{what} is missing", self.gap_before(pos), label)
        self.pos = pos + 1
        if self.kinds[pos + 1] == "." and self.kinds[pos + 2] == NAME:
            message = f"{what} cannot contain dots"
            self.report("WIT108", message, self.span(pos, pos + 2), help="names are letters, digits and `_`")
            while self.kinds[self.pos] == "." and self.kinds[self.pos + 1] == NAME:
                self.pos += 2
        return NameNode(self.texts[pos], (self.starts[pos], self.ends[pos]))

    def _finish_declaration(self, type_name: NameNode, name: NameNode) -> DeclarationNode:
        """The rest of a declaration, after its name."""
        value: Expression | None = None
        if self.kinds[self.pos] == "=":
            began = self.pos
            self.pos += 1
            try:
                self.refuse_condition(f"{type_name.text}:{name.text}", name.text)
                value = self.value()
                end = self.end_statement()
            except BrokenStatementError:
                self._synchronise(began)
                end = self.ends[self.pos - 1]
        else:
            end = self.end_statement()
        return DeclarationNode(type_name, name, value, (type_name.span[0], end))

    def _parse_assignment(self) -> AssignmentNode:
        """The assignment `name = value;`."""
        pos = self.pos
        name = NameNode(self.texts[pos], (self.starts[pos], self.ends[pos]))
        self.pos = pos + 2
        value = self.value()
        return AssignmentNode(name, value, (name.span[0], self.end_statement()))

    def _parse_call_statement(self) -> Statement | None:
        """A call, a transform or a composite. Any other expression is reported."""
        first = self.pos
        start = self.starts[first]
        value = self.value()
        kind = self.kinds[self.pos]
        called = value if isinstance(value, CallNode | TransformNode) else self._as_bare_call(first, value)
        if kind == "=" and isinstance(value, MemberNode | IndexNode):
            self.pos += 1
            return ChangeNode(value, self.value(), (start, self.end_statement()))
        if called is None or kind == "=":
            self._refuse_value(first, value)
            return None
        if isinstance(called, CallNode) and called.parenthesised and called.name.text.lower() in _HEADS:
            if kind == NAME:
                return self._recover_missing_braces(called)
            if kind == ";" and self.kinds[self.pos + 1] == "{":
                name = called.name.text
                self.report("WIT403", f"`{name}` ends before its block", self.span(self.pos), help="remove the `;`")
                self.pos += 1
                kind = "{"
        if kind == "{" and isinstance(called, CallNode):
            body = self.block()
            return CompositeNode(called, body, (start, body.span[1]))
        return PerformNode(called, (start, self.end_statement()))

    def _recover_missing_braces(self, head: CallNode) -> CompositeNode:
        """Reads `If(x) Call();` as `If(x) { Call(); }`, and reports the missing braces; the cursor is at the call."""
        name = _HEADS[head.name.text.lower()]
        given = self.quoted(head.name.span[1], head.span[1]).replace("…", "(…)")
        if self.without_braces != head.span[0]:  # the `Else` of a reported `If` is the same mistake
            help = f"write `{name}{given} {{ … }}`"
            self.report("WIT403", f"`{name}` needs braces around its statements", self.span(self.pos), help=help)
        start = self.starts[self.pos]
        self.depth += 1
        if self.depth > self.limits.block_depth:
            self.depth -= 1
            self.fail_too_deep(self.pos)
        try:
            statement = self._parse_statement()
        finally:
            self.depth -= 1
        if self.texts[self.pos].lower().startswith("else"):
            self.without_braces = self.starts[self.pos]
        span = (start, self.ends[self.pos - 1])
        return CompositeNode(head, BlockNode((statement,) if statement else (), span), (head.span[0], span[1]))

    def _as_bare_call(self, first: int, value: Expression) -> CallNode | None:
        """`Break` or `Foo.Bar` as a call without parentheses; None if the value is not a dotted chain of names."""
        last = self.pos - 1
        if self.kinds[self.pos] in (";", "{", "}", END) or self.starts_line(self.pos):
            names = self.kinds[first : last + 1 : 2]
            if all(kind == NAME for kind in names) and isinstance(value, VariableNode | MemberNode):
                return CallNode(
                    NameNode(".".join(self.texts[first : last + 1 : 2]), value.span), (), None, False, value.span
                )
        return None

    def _recover_bare_block(self) -> CompositeNode:
        """A block `{ … }` without a head: reports it, and reads it as `Invoke() { … }`."""
        at = self.span(self.pos)
        self.report("WIT134", "a block must follow an activity", at, help="write `Invoke() { … }`")
        body = self.block()
        return CompositeNode(CallNode(NameNode("Invoke", at), (), None, False, at), body, body.span)

    # --- not statements --------------------------------------------------------------------------------------------

    def _refuse_value(self, first: int, value: Expression) -> None:
        """Report and skip an expression used as a statement."""
        kind = self.kinds[self.pos]
        span = self.span(first, self.pos - 1)
        if kind == "=" and isinstance(value, TransformNode):
            help = "for a sum write `total = Transform.Sum(x in xs) => x;`"
            self.fail("WIT133", "expected a value after `=>`, not an assignment", self.span(self.pos), help=help)
        if kind == "=":
            self.fail("WIT133", "only a variable can be assigned to", span, "this is not a variable")
        if kind == ":" and isinstance(value, MemberNode):
            self.fail("WIT108", "a type's name cannot contain dots", span)
        if self.starts_line(self.pos) or kind in (";", "}", END):
            compared = isinstance(value, BinaryNode) and value.operator == "==" and isinstance(value.left, VariableNode)
            label = "did you mean `=`?" if compared else ""
            help = "store it, `Type:name = …;`, or pass it to an activity"
            if self.depth == 1 and self.kinds[self.pos] == ";" and self.kinds[self.pos + 1] == "}":
                help = f"to return it from the job: `Return({self.quoted(*span)});`"
            self.report("WIT132", "this computes a value that is not used", span, label, help)
        self.end_statement()

    def _recover_other_syntax(self) -> None:
        """Reports `else if`, `for (…; …; …)`, `do { … } while (…)` and `return x`; other uses stay for the caller."""
        pos = self.pos
        word, following = self.texts[pos].lower(), self.kinds[pos + 1]
        if word == "else" and following == NAME and self.texts[pos + 1].lower() == "if":
            self.report("WIT135", "`else if` is one word here", self.span(pos, pos + 1), "did you mean `ElseIf`?")
            self.pos = pos + 1
            self.texts[pos + 1] = "ElseIf"
        elif word == "for" and following == "(":
            behind = self.after_brackets(pos + 1)
            if ";" in self.kinds[pos + 1 : behind]:
                help = "write `ForEach(i in IntRange(0, n)) { … }` or `Loop(n) { … }`"
                self.report("WIT135", "there is no `for` with a counter", self.span(pos), help=help)
                self.pos = behind
                raise BrokenStatementError
        elif word == "do" and following == "{":
            help = "write `While(true) { …  If(done) { Break; } }`"
            self.report("WIT135", "there is no loop with its condition at the end", self.span(pos), help=help)
            self.pos = pos + 1
            self.block()
            if self.texts[self.pos].lower() == "while":
                self.pos = self.after_brackets(self.pos + 1)
            raise BrokenStatementError
        elif word == "return" and following not in ("(", ";", "{", "}", END) and not self.starts_line(pos + 1):
            self.fail_no_parentheses()

    def _recover_missing_colon(self) -> DeclarationNode:
        """Reads `Int n = 3;`, and reports the missing colon. `Return x;` looks the same, and is reported as a call."""
        pos = self.pos
        if self.texts[pos] in _TAKES_ARGUMENTS:
            self.fail_no_parentheses()
        self.report_no_colon(pos)
        if self.texts[pos].islower() and plain_type_for(self.texts[pos]) == self.texts[pos]:
            raise BrokenStatementError  # `import math;` declares no variable
        self.pos = pos + 2
        return self._finish_declaration(
            NameNode(self.texts[pos], self.span(pos)), NameNode(self.texts[pos + 1], self.span(pos + 1))
        )

    def _fail_no_statement(self) -> None:
        """Reports a token that cannot begin a statement."""
        pos = self.pos
        kind = self.kinds[pos]
        if kind in (")", "]"):
            self.fail("WIT103", f"this `{kind}` closes nothing", self.span(pos))
        if kind == "=>":
            help = "remove the `;` before it" if self.kinds[pos - 1] == ";" else ""
            self.fail("WIT140", "`=>` must follow a call", self.span(pos), "nothing precedes it", help)
        self.fail("WIT107", f"unexpected {self.shown(pos)}: a statement cannot begin like this", self.span(pos))
