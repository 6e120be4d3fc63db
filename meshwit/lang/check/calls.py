"""Checks calls and transforms: finds the activity or job, and fits the arguments to its parameters."""

import itertools
from abc import ABC, abstractmethod
from bisect import bisect_left

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.findings import Findings
from meshwit.lang.check.overload_resolution import (
    POISON,
    WRONG,
    Checked,
    CheckedArgument,
    Fitter,
    describe_form,
    no_value_message,
)
from meshwit.lang.check.scope import Scopes, Variable
from meshwit.lang.hints.activity_hints import ActivityHints
from meshwit.lang.hints.corrections import choice
from meshwit.lang.hints.literal_warnings import LiteralWarnings
from meshwit.lang.hints.other_language_names import type_for
from meshwit.lang.hints.scope_hints import ScopeHints, ScriptJobs
from meshwit.lang.offer import Activity, Form, Gives, Offer, Parameter, Role, Shape
from meshwit.lang.runtime.run_warnings import can_warn
from meshwit.lang.runtime.task_packing import task_arrow
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import OBJECT, article

_WITH_BLOCK = frozenset({Shape.COMPOSITE, Shape.CLAUSE})


class CallChecker(ABC):
    """Checks the calls of one job. Their arguments are expressions, which a subclass checks."""

    def __init__(self, offer: Offer, jobs: ScriptJobs, findings: Findings, *, sound: bool) -> None:
        self.sound = sound
        """True if there were no syntax errors. After one, a value may be missing only because it did not parse."""
        self.offer = offer
        self.jobs = jobs
        self.findings = findings
        self.scopes = Scopes()
        self.fitter = Fitter(offer, findings)
        self.corrections = self.fitter.corrections
        self.hints = ActivityHints(offer, jobs, self.scopes, findings)
        self.literals = LiteralWarnings(offer, self.scopes, findings)
        self.lost_variables = ScopeHints(self.scopes, jobs, findings)
        self.sites = itertools.count(1)
        self.without_value: tree.Expression | None = None
        """A call that need not return a value: a statement, or a per-item action."""

    @abstractmethod
    def check(self, node: tree.Expression) -> Checked:
        """The node with its type."""

    def value(self, node: tree.Expression, wanted: str, *, code: str = "WIT302", what: str = "") -> ir.Expression:
        """The node as a value of type `wanted`. If it does not fit, reports that and returns a stand-in."""
        checked = self.check(node)
        fitted, reason, span = self.fitter.coerce(checked, wanted, node.span)
        if fitted is None:
            code = "WIT301" if checked.literal is not None and code == "WIT302" else code
            code = "WIT306" if checked.type is None else code
            help = "" if what else self.corrections.literal(node, wanted, is_literal=checked.literal is not None)
            if checked.type == "String" and (meant := self.corrections.joined(node, wanted, self._is_text)):
                reason, help = reason.partition(": ")[0], f"`+` joins texts: write `{meant}`"
            self.findings.error(code, f"{what}{reason}", span, help=help)
            return ir.Constant(None, wanted)
        self.fitter.fractions.check_conversion(node, checked.type, wanted)
        return fitted

    def _is_text(self, node: tree.Expression) -> bool:
        """True for a string literal or string variable."""
        if isinstance(node, tree.VariableNode):
            found = self.scopes.find(node.name)
            return found is not None and found.type == "String"
        return isinstance(node, tree.LiteralNode) and isinstance(node.value, str)

    def declared_type(self, value: Checked) -> str:
        """The type that a declaration with this value could have."""
        if value.type in (None, WRONG):
            return "Type"
        assert value.type is not None
        return self.offer.collection_of(self._element_type(value, value.type)) if value.type == "Array" else value.type

    def fix_declaration_order[Declares: (tree.DeclarationNode, tree.ParameterNode)](self, node: Declares) -> Declares:
        """A declaration, the right way round: `n:Int` is reported, and read as `Int:n`."""
        name, type = node.type, node.name
        if name.text in self.offer.types or type.text not in self.offer.types:
            return node
        help = f"write `{type.text}:{name.text}`"
        self.findings.error("WIT202", "the type comes before the name", (name.span[0], type.span[1]), help=help)
        return msgspec.structs.replace(node, type=type, name=name)

    def resolve_type(self, name: tree.NameNode) -> str:
        """The name of the type; `Object`, with a diagnostic, if the type is unknown."""
        found = self.offer.types.get(name.text)
        if found is None:
            meant = type_for(name.text, self.offer)
            hint = (
                f"did you mean `{meant}`?" if meant else self.findings.suggestion(name.text, lambda: self.offer.types)
            )
            self.findings.error("WIT202", f"unknown type `{name.text}`", name.span, hint)
            return OBJECT
        return found.name

    def declare(self, name: tree.NameNode, type: str, *, with_value: bool) -> Variable:
        """Declares a variable; reports a name that is taken."""
        earlier = self.scopes.find(name.text)
        made = self.scopes.declare(name.text, type, name.span, with_value=with_value)
        if earlier is not None and not earlier.assumed:
            help = "names from enclosing blocks cannot be reused: choose another"
            if with_value and earlier.type == type:
                help = f"to change it leave the type out: `{name.text} = …;`"
            self.findings.error("WIT204", f"`{name.text}` is already declared", name.span, help=help)
            made.read = earlier.read = True
        return made

    # --- calls -------------------------------------------------------------------------------------------------

    def call(self, node: tree.CallNode) -> Checked:
        """Checks a plain call: no composite, no transform."""
        name = node.name.text
        if name in self.jobs:
            return self._check_job_call(node, self.jobs[name])
        activity = self.resolve_activity(node)
        if activity is None:
            self._check_arguments_only(node)
            return POISON
        forms = [(i, form) for i, form in enumerate(activity.forms) if form.shape is Shape.CALL]
        if not forms:
            if meant := self._suggest_arrow(node):
                message = f"what `{name}` does with each item goes after `=>`"
                self.findings.error("WIT403", message, node.span, help=f"write `{meant}`")
                return POISON
            self._report_wrong_shape(node, activity)
            self._check_arguments_only(node)
            return POISON
        if node.binder is not None:
            self.findings.error("WIT404", f"`{name}` takes no `{node.binder.item.text} in ...`", node.binder.span)
            return POISON
        self.literals.call(node)
        given = self.given(node)
        if not given and name in self.offer.types and forms[0][1].parameters[0].role is not Role.ENTRY:
            listed = "; ".join(describe_form(name, form) for _, form in forms)
            self.findings.error("WIT304", f"`{name}` needs arguments", node.span, help=f"the forms are: {listed}")
            return POISON
        chosen = self.fitter.choose(node, activity, forms, given)
        if activity.inside_loop and self.scopes.loop_depth == 0:
            self.findings.error(
                "WIT402",
                f"`{name}` is outside a loop",
                node.span,
                help="it belongs in the block of a loop: While, Loop, ForEach, Parallel.ForEach or Timer",
            )
        if chosen is None:
            returns = forms[0][1].returns
            return Checked(ir.Constant(None, OBJECT), WRONG if returns else None)
        index, fitted = chosen
        form = activity.forms[index]
        if form.control:
            made: ir.Expression = self._build_control_call(activity, index, fitted, node)
            return Checked(made, None)
        if activity.seeded and fitted[-1] is None:
            fitted[-1] = ir.CallSeed(next(self.sites))
        arguments = self._fill_defaults(form, fitted)
        type = form.returns
        made = ir.Invoke(activity, index, arguments, type or OBJECT, next(self.sites), node.span)
        if activity.gives and type is not None:
            return self._with_type_of(given[0].value, made, activity.gives)
        return Checked(self._fold_constants(made), type)

    def _with_type_of(self, collection: Checked, made: ir.Invoke, gives: Gives | str) -> Checked:
        """A result whose type is that of the collection that was given, or of its items."""
        type = collection.type if collection.type not in (None, WRONG, OBJECT) else "Array"
        assert type is not None
        if gives is Gives.COLLECTION:
            return Checked(msgspec.structs.replace(made, type=type), type)
        if gives is not Gives.ITEM:
            return Checked(made, made.type)
        item = self._element_type(collection, type) or OBJECT
        return Checked(made if item == OBJECT else ir.Convert(made, item, made.span), item)

    def _fill_defaults(self, form: Form, fitted: list[ir.Expression | None]) -> tuple[ir.Expression, ...]:
        """The arguments up to the last one given; gaps hold the defaults."""
        while fitted and fitted[-1] is None:
            fitted = fitted[:-1]
        return tuple(
            ir.Constant(form.parameters[i].default, form.parameters[i].type) if one is None else one
            for i, one in enumerate(fitted)
        )

    def _fold_constants(self, made: ir.Invoke) -> ir.Expression:
        """Evaluates a constructor of constants now, so that its errors are reported before the job runs."""
        if made.activity.name not in self.offer.types or not made.activity.inline or made.activity.volatile:
            return made
        if not all(isinstance(one, ir.Constant) for one in made.arguments):
            return made
        function = self.offer.implementation(made.activity.name, made.form)
        values = [one.value for one in made.arguments if isinstance(one, ir.Constant)]
        # None is a gap before a named argument, or NULL, which only the activity can judge when it runs.
        parameters = made.activity.forms[made.form].parameters
        may_be_gap = itertools.chain(
            (one.optional and one.default is None for one in parameters), itertools.repeat(False)
        )
        if (
            function is None
            or can_warn(function)
            or any(value is None and not gap for value, gap in zip(values, may_be_gap, strict=False))
        ):
            return made
        try:
            return ir.Constant(function(*values), made.type)
        except ImportError:  # another device may have the module
            return made
        except (ValueError, TypeError, ArithmeticError) as reason:
            if self.offer.types[made.type].fails_late:
                self.findings.warn("WIT904", f"this will fail at run time: {reason}", made.span)
                return made
            forms = "; ".join(describe_form(made.activity.name, form) for form in made.activity.forms)
            self.findings.error("WIT301", f"{reason}", made.span, help=f"the forms are: {forms}")
            return made

    def resolve_activity(self, call: tree.CallNode) -> Activity | None:
        """The activity that a call names; None, with a diagnostic, if there is none."""
        name = call.name
        found = self.offer.activities.get(name.text)
        if found is None:
            alone = call is self.without_value
            label, help = ("", "") if self.findings.full else self.hints.of(call, alone=alone)
            self.findings.error("WIT203", f"unknown activity `{name.text}`", name.span, label, help)
        return found

    def _suggest_arrow(self, node: tree.CallNode) -> str:
        """The intended form of `Transform.Filter(row in rows, row.A > 1)` and `Transform.Filter(rows, A > 1)`."""
        texts = [self.findings.quoted(each.span) for each in node.arguments]
        if node.binder is not None:
            return f"{node.name.text}({self.findings.quoted(node.binder.span)}) => {texts[0]}" if texts else ""
        if len(texts) != 2 or not isinstance(node.arguments[1].value, tree.BinaryNode):
            return ""
        left = node.arguments[1].value.left
        is_column = isinstance(left, tree.VariableNode) and self.scopes.find(left.name) is None
        return f"{node.name.text}(item in {texts[0]}) => {'item.' if is_column else ''}{texts[1]}"

    def _report_wrong_shape(self, node: tree.CallNode, activity: Activity) -> None:
        forms = " or ".join(f"`{describe_form(activity.name, form)}`" for form in activity.forms)
        message, help = f"`{activity.name}` cannot be called in this form", f"write {forms}"
        if all(form.shape in _WITH_BLOCK for form in activity.forms):
            message, help = (
                f"`{activity.name}` returns no value",
                "declare the variable first, and assign it in the blocks",
            )
            if activity.name == "If" and len(node.arguments) == 3:
                help = choice([self.findings.quoted(each.span) for each in node.arguments])
        self.findings.error("WIT403", message, node.span, help=help)

    def report_missing_block(self, node: tree.CallNode) -> bool:
        """Reports a statement `If(condition);`, which needs a block."""
        activity = self.offer.activities.get(node.name.text)
        shapes = {form.shape for form in activity.forms} if activity else set()
        if Shape.CALL in shapes or not shapes & _WITH_BLOCK:
            return False
        help = f"remove the `;`, and write `{self.findings.quoted(node.span)} {{ … }}`"
        self.findings.error("WIT403", f"`{node.name.text}` has no block", node.span, help=help)
        self._check_arguments_only(node)
        return True

    def _check_arguments_only(self, node: tree.CallNode) -> None:
        for argument in node.arguments:
            self.check(argument.value)
        if node.binder is not None:
            self.check(node.binder.source)

    def given(self, node: tree.CallNode) -> list[CheckedArgument]:
        """The checked arguments of a call."""
        return [CheckedArgument(one.name, self.check(one.value), one.span, one.value) for one in node.arguments]

    def _check_job_call(self, node: tree.CallNode, job: tree.JobNode) -> Checked:
        if node.binder is not None:
            self.findings.error(
                "WIT404", f"`{job.name.text}` takes no `{node.binder.item.text} in ...`", node.binder.span
            )
            return POISON
        if self.sound and node is not self.without_value and not self.returns_value(job):
            message, help = f"`{job.name.text}` returns no value: it has no `Return`", "end it with `Return(…);`"
            self.findings.warn("WIT906", message, node.span, help=help)
        types = [(p, p.type.text if p.type.text in self.offer.types else OBJECT) for p in job.parameters]
        parameters = tuple(ir.JobParameter(p.name.text, type, p.default is not None, None) for p, type in types)
        form = job_form(parameters)
        shown = Activity(job.name.text, (form,), "script")
        chosen = self.fitter.choose(node, shown, [(0, form)], self.given(node))
        if chosen is None:
            return POISON
        arguments: list[ir.Expression] = []
        for fitted, (parameter, type) in zip(chosen[1], types, strict=True):
            if fitted is not None:
                arguments.append(fitted)
            elif parameter.default is not None:
                arguments.append(self.value(parameter.default, type))
        return Checked(ir.InvokeJob(job.name.text, tuple(arguments), OBJECT, next(self.sites), node.span), OBJECT)

    def returns_value(self, job: tree.JobNode) -> bool:
        """True if a job has a `Return` with a value."""
        start, end = job.body.span
        returns = self.findings.returns
        return bisect_left(returns, start) < bisect_left(returns, end)

    def _build_control_call(
        self, activity: Activity, form: int, fitted: list[ir.Expression | None], node: tree.CallNode
    ) -> ir.InvokeControl:
        return ir.InvokeControl(
            activity=activity,
            form=form,
            arguments=tuple(fitted),
            lazies=(),
            bodies=(),
            clauses=(),
            arrow=None,
            contended=ir.NO_IDS,
            branch_space_size=0,
            type=OBJECT,
            site=next(self.sites),
            span=node.span,
        )

    # --- transforms --------------------------------------------------------------------------------------------

    def check_item_source(self, node: tree.CallNode, name: str) -> tuple[ir.Expression, str] | None:
        """The source of `item in source`, and the type of its items."""
        if node.binder is None:
            self.findings.error(
                "WIT404", f"`{name}` needs `item in items`", node.span, help=f"write `{name}(item in items) ...`"
            )
            return None
        source = self.check(node.binder.source)
        if source.type is None:
            self.findings.error("WIT306", no_value_message(source), node.binder.source.span)
            return None
        if source.type == WRONG:
            return source.expression, WRONG
        element = self._element_type(source, source.type)
        if element is None:
            message = f"{article(source.type)} {source.type} cannot be iterated over"
            help = "a collection or an Array is needed"
            if self.offer.widens(source.type, "Long"):
                help = f"write `Int.Range(0, {self.findings.quoted(node.binder.source.span)})` for the numbers below it"
            self.findings.error("WIT308", message, node.binder.source.span, help=help)
            return source.expression, WRONG
        return source.expression, element

    def _element_type(self, collection: Checked, type: str) -> str | None:
        """The type of the items of a collection, for a literal that of all its items; None if it has no items."""
        node = collection.literal
        if not isinstance(node, tree.ArrayLiteralNode):
            return self.offer.types[type].element
        types = {
            self.offer.type_of(one.value).name if isinstance(one, tree.LiteralNode) else "Array" for one in node.items
        }
        return types.pop() if len(types) == 1 else OBJECT

    def transform(self, node: tree.TransformNode) -> Checked:
        """Checks a transform `F(x in xs) => A(x)`."""
        head, name = node.head, node.head.name.text
        activity = self.resolve_activity(head)
        if activity is None:
            return POISON
        forms = [(i, form) for i, form in enumerate(activity.forms) if form.shape is Shape.TRANSFORM]
        if not forms:
            self._report_wrong_shape(head, activity)
            return POISON
        source = self.check_item_source(head, name)
        if source is None or head.binder is None:
            return POISON
        chosen = self.fitter.choose(head, activity, forms, self.given(head))
        expression, element = source
        wanted = next(one.type for one in forms[0][1].parameters if one.role is Role.ARROW)
        arrow, returns = self._check_arrow(
            node.arrow, head.binder.item, OBJECT if element == WRONG else element, wanted
        )
        if chosen is None or arrow is None or element == WRONG:
            return POISON
        index, fitted = chosen
        values = iter(fitted)
        arguments: list[ir.Expression | int | None] = []
        for parameter in activity.forms[index].parameters:
            match parameter.role:
                case Role.EACH:
                    arguments.append(expression)
                case Role.ARROW:
                    arguments.append(None)
                case _:
                    arguments.append(next(values, None))
        if activity.gives and returns is None:
            self.findings.error("WIT306", f"`{name}` needs a value after `=>`", node.arrow.span)
            return POISON
        match activity.gives:
            case "":
                type = self.offer.collection_of(returns) if returns else "Array"
            case Gives.COLLECTION:
                type = self.offer.collection_of(element)
            case Gives.ITEM:
                type = OBJECT
            case str() as named:
                type = named
        made = ir.InvokeControl(
            activity=activity,
            form=index,
            arguments=tuple(arguments),
            lazies=(),
            bodies=(),
            clauses=(),
            arrow=arrow,
            contended=ir.NO_IDS,
            branch_space_size=0,
            type=type,
            site=next(self.sites),
            span=node.span,
        )
        if activity.gives is Gives.ITEM and returns not in (None, OBJECT):
            return Checked(ir.Convert(made, returns, node.span), returns)
        return Checked(made, type if returns else None)

    def _check_arrow(
        self, applied: tree.Expression, item: tree.NameNode, type: str, wanted: str
    ) -> tuple[ir.ArrowPart | None, str | None]:
        """What a transform applies to each item, as a value of type `wanted`, and the type that it has."""
        outer = self.scopes.enter_space()
        self.scopes.push()
        self.declare(item, type, with_value=True).read = True
        self.without_value = applied
        checked = POISON if self._report_missing_arguments(applied, item) else self.check(applied)
        if wanted != OBJECT and checked.type not in (wanted, WRONG):
            checked = self._coerce_arrow(checked, wanted, applied.span)
        self.scopes.pop()
        size = self.scopes.leave_space(outer)
        if checked.type == WRONG:
            return None, None
        task, captured = task_arrow(checked.expression)
        return ir.ArrowPart(checked.expression, size, task, captured), checked.type

    def _report_missing_arguments(self, applied: tree.Expression, item: tree.NameNode) -> bool:
        """Reports `=> Image.Open`, the name of an activity or job without its arguments."""
        name = self.findings.quoted(applied.span)
        if not isinstance(applied, (tree.MemberNode, tree.VariableNode)) or self.scopes.find(name.partition(".")[0]):
            return False
        if name not in self.offer.activities and name not in self.jobs:
            return False
        message = f"`{name}` is {'a job' if name in self.jobs else 'an activity'}, not a value"
        self.findings.error("WIT201", message, applied.span, help=f"write `{name}({item.text})`")
        return True

    def _coerce_arrow(self, checked: Checked, wanted: str, span: Span) -> Checked:
        """Convert the value after `=>` to the type the transform needs."""
        fitted, reason, span = self.fitter.coerce(checked, wanted, span)
        if fitted is None:
            self.findings.error("WIT302", f"{article(wanted)} {wanted} is needed after `=>`: {reason}", span)
            return POISON
        return Checked(fitted, wanted)


def job_form(parameters: tuple[ir.JobParameter, ...]) -> Form:
    """The parameters of a job as the form of an activity."""
    return Form(
        tuple(Parameter(one.name, one.type, optional=one.optional, default=one.default) for one in parameters), OBJECT
    )
