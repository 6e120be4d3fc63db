"""The syntax tree: the script as written, with the span of every node, before any name is looked up.

Spans are half-open character offsets `(start, end)` into the source text; lines and columns are computed only
when a diagnostic is shown.
"""

import msgspec

type Span = tuple[int, int]


class NameNode(msgspec.Struct, frozen=True, gc=False):
    """A name as written; `text` is dotted where activity names are allowed (`Matrix.GetRow`)."""

    text: str
    span: Span


# --- expressions -----------------------------------------------------------------------------------------------


class LiteralNode(msgspec.Struct, frozen=True, gc=False):
    """`23`, `2.5`, `"text"`, `true`, `NULL`: the Python value int, float, str, bool or None.

    A minus sign before a number literal is folded into it, so `-2147483648` is one literal.
    """

    value: int | float | str | bool | None
    span: Span


class ArrayLiteralNode(msgspec.Struct, frozen=True, gc=False):
    """`[1, "a", [2.0, 3.0]]`."""

    items: tuple[Expression, ...]
    span: Span


class VariableNode(msgspec.Struct, frozen=True, gc=False):
    """A plain name in an expression: always a variable (a call has parentheses)."""

    name: str
    span: Span


class MemberNode(msgspec.Struct, frozen=True, gc=False):
    """`target.name`, where target is an expression: `t.Item1`, `F(x).Item2`, `xs[0].Item1`."""

    target: Expression
    name: NameNode
    span: Span


class IndexNode(msgspec.Struct, frozen=True, gc=False):
    """`target[index]`."""

    target: Expression
    index: Expression
    span: Span


class UnaryNode(msgspec.Struct, frozen=True, gc=False):
    """`!x` or `-x`."""

    operator: str
    operand: Expression
    span: Span


class BinaryNode(msgspec.Struct, frozen=True, gc=False):
    """`left operator right`; operator is one of `|| && == != < <= > >= + - * / %`."""

    operator: str
    left: Expression
    right: Expression
    operator_span: Span
    span: Span


class ArgumentNode(msgspec.Struct, frozen=True, gc=False):
    """One argument of a call: positional (`name` is None) or by name (`samples: 64`).

    `Catch(String:error)` parses as an argument named `String` whose value is the variable `error`; the checker
    reads it as a declaration if the activity declares a variable.
    """

    value: Expression
    name: NameNode | None
    span: Span


class BinderNode(msgspec.Struct, frozen=True, gc=False):
    """`item in source`: always the first argument of a call that has one."""

    item: NameNode
    source: Expression
    span: Span


class CallNode(msgspec.Struct, frozen=True, gc=False):
    """`Name.Of.Activity(arguments)`. `parenthesised` is False for `Break;`. `binder` is set for `F(x in xs, ...)`."""

    name: NameNode
    arguments: tuple[ArgumentNode, ...]
    binder: BinderNode | None
    parenthesised: bool
    span: Span


class TransformNode(msgspec.Struct, frozen=True, gc=False):
    """`head => arrow`: the arrow, mostly a call, is evaluated for every item of the head's binder."""

    head: CallNode
    arrow: Expression
    span: Span


type Expression = (
    LiteralNode
    | ArrayLiteralNode
    | VariableNode
    | MemberNode
    | IndexNode
    | UnaryNode
    | BinaryNode
    | CallNode
    | TransformNode
)

# --- statements ------------------------------------------------------------------------------------------------


class DeclarationNode(msgspec.Struct, frozen=True, gc=False):
    """`Type:name;` (value is None) or `Type:name = value;`."""

    type: NameNode
    name: NameNode
    value: Expression | None
    span: Span


class AssignmentNode(msgspec.Struct, frozen=True, gc=False):
    """`name = value;`."""

    name: NameNode
    value: Expression
    span: Span


class ChangeNode(msgspec.Struct, frozen=True, gc=False):
    """`xs[0] = value;` or `m.x = value;`, which the checker refuses, since values do not change."""

    target: MemberNode | IndexNode
    value: Expression
    span: Span


class PerformNode(msgspec.Struct, frozen=True, gc=False):
    """A call for effect: `Activity(args);`, `Activity;` or `F(x in xs) => A(x);`."""

    call: CallNode | TransformNode
    span: Span


class CompositeNode(msgspec.Struct, frozen=True, gc=False):
    """`Activity(args) { ... }`: control flow. The span of `call` excludes the block."""

    call: CallNode
    body: BlockNode
    span: Span


class BlockNode(msgspec.Struct, frozen=True, gc=False):
    """`{ statements }`."""

    statements: tuple[Statement, ...]
    span: Span


type Statement = DeclarationNode | AssignmentNode | ChangeNode | PerformNode | CompositeNode

# --- a file ----------------------------------------------------------------------------------------------------


class ParameterNode(msgspec.Struct, frozen=True, gc=False):
    """A job's parameter `Type:name`, or `Type:name = literal` with a default."""

    type: NameNode
    name: NameNode
    default: Expression | None
    span: Span


class JobNode(msgspec.Struct, frozen=True, gc=False):
    """`Job:Name(parameters) { statements }`."""

    name: NameNode
    parameters: tuple[ParameterNode, ...]
    body: BlockNode
    span: Span


class FileNode(msgspec.Struct, frozen=True, gc=False):
    """All jobs of one source text in order. Unreadable parts are missing, and have a diagnostic."""

    jobs: tuple[JobNode, ...]
