"""The language server's request handlers.

The editor sends the full text with each change, so both sides stay in sync. During typing, only the latest text is
checked.
"""

import asyncio
import functools
import inspect
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

from lsprotocol import types as lsp
from pygls.exceptions import JsonRpcInvalidParams
from pygls.lsp.server import LanguageServer

from meshwit.editor.completion import completions, signatures
from meshwit.editor.hover import describe
from meshwit.editor.positions import PositionMap
from meshwit.editor.script_names import Meaning, ScriptNames
from meshwit.lang.check.checker import find_diagnostics, try_compile
from meshwit.lang.check.scope import Variable
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.diagnostics import Diagnostic, ScriptError, Severity
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.missing_modules import find_missing_modules
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.formatter import format_source
from meshwit.lang.syntax.lexer import NAME, tokenize
from meshwit.lang.syntax.parser import DEFAULT_LIMITS
from meshwit.lang.syntax.tree import Span
from meshwit.plugins.registry import Registry
from meshwit.version import __version__

TYPING_S = 0.15
"""Debounce delay before checking. If higher, errors appear late; if lower, a long script is checked on every
keystroke."""
_SEVERITIES = {Severity.ERROR: lsp.DiagnosticSeverity.Error, Severity.WARNING: lsp.DiagnosticSeverity.Warning}
_UNUSED = {"WIT901", "WIT902", "WIT903"}


type Explain = Callable[[CompiledScript | None, list[Diagnostic]], list[Diagnostic]]


def _check_against_device(script: CompiledScript | None, found: list[Diagnostic]) -> list[Diagnostic]:
    return found if script is None else [*found, *find_missing_modules(script, ())]


def serve(registry: Registry, requests: BinaryIO, answers: BinaryIO, explain: Explain = _check_against_device) -> None:
    """Serve an editor until it exits. `explain` completes the checker's findings, and may be slower."""
    server = LanguageServer("meshwit", __version__, text_document_sync_kind=lsp.TextDocumentSyncKind.Full)
    _RequestHandlers(server, registry, explain)
    server.start_io(requests, answers)


class _RequestHandlers:
    """One handler method per request type."""

    def __init__(self, server: LanguageServer, registry: Registry, explain: Explain) -> None:
        self.server = server
        self.registry = registry
        self.offer = registry.offer
        self.explain = explain
        self.names = functools.lru_cache(maxsize=8)(lambda text: ScriptNames(text, self.offer))
        self._register(lsp.TEXT_DOCUMENT_DID_OPEN, self.on_open)
        self._register(lsp.TEXT_DOCUMENT_DID_CHANGE, self.on_change)
        self._register(lsp.TEXT_DOCUMENT_DID_CLOSE, self.on_close)
        self._register(lsp.TEXT_DOCUMENT_COMPLETION, self.complete, lsp.CompletionOptions(trigger_characters=["."]))
        self._register(
            lsp.TEXT_DOCUMENT_SIGNATURE_HELP,
            self.signature_help,
            lsp.SignatureHelpOptions(trigger_characters=["(", ","]),
        )
        self._register(lsp.TEXT_DOCUMENT_HOVER, self.handle_hover)
        self._register(lsp.TEXT_DOCUMENT_DEFINITION, self.find_definition)
        self._register(lsp.TEXT_DOCUMENT_REFERENCES, self.find_references)
        self._register(lsp.TEXT_DOCUMENT_RENAME, self.rename, lsp.RenameOptions(prepare_provider=True))
        self._register(lsp.TEXT_DOCUMENT_PREPARE_RENAME, self.prepare_rename)
        self._register(lsp.TEXT_DOCUMENT_FORMATTING, self.format_document)
        self._register(lsp.TEXT_DOCUMENT_DOCUMENT_SYMBOL, self.list_symbols)

    def _register(self, request: str, method: Callable[..., Any], options: object = None) -> None:
        """Register a method as a request handler."""
        # pygls sets attributes on it, which bound methods forbid
        self.server.feature(request, options)(functools.partial(method))

    def places(self, uri: str) -> PositionMap:
        """A document's text and position mapping."""
        workspace = self.server.workspace
        return PositionMap(workspace.get_text_document(uri).source, workspace.position_encoding)

    def name_at(self, uri: str, position: lsp.Position) -> tuple[PositionMap, tree.Span, Meaning] | None:
        """The name at a position, with its meaning."""
        places = self.places(uri)
        found = self.names(places.text).at(places.offset(position))
        return None if found is None else (places, *found)

    # --- errors ------------------------------------------------------------------------------------------------

    async def on_open(self, params: lsp.DidOpenTextDocumentParams) -> None:
        """Publish a document's diagnostics."""
        await self._report_errors(params.text_document.uri, params.text_document.version)

    async def on_change(self, params: lsp.DidChangeTextDocumentParams) -> None:
        """Publish diagnostics once typing pauses."""
        uri, version = params.text_document.uri, params.text_document.version
        await asyncio.sleep(TYPING_S)
        if self._is_latest(uri, version):
            await self._report_errors(uri, version)

    def on_close(self, params: lsp.DidCloseTextDocumentParams) -> None:
        """Clear a document's diagnostics."""
        self.server.text_document_publish_diagnostics(lsp.PublishDiagnosticsParams(params.text_document.uri, []))

    def _is_latest(self, uri: str, version: int | None) -> bool:
        return self.server.workspace.get_text_document(uri).version == version

    async def _report_errors(self, uri: str, version: int | None) -> None:
        places = self.places(uri)
        script, faults = try_compile(places.text, self.offer)
        self._publish(uri, version, places, faults)
        explained = await asyncio.to_thread(self.explain, script, faults)
        if explained != faults and self._is_latest(uri, version):
            self._publish(uri, version, places, explained)

    def _publish(self, uri: str, version: int | None, places: PositionMap, faults: list[Diagnostic]) -> None:
        shown = [_to_lsp_diagnostic(fault, places) for fault in faults]
        self.server.text_document_publish_diagnostics(lsp.PublishDiagnosticsParams(uri, shown, version))

    # --- names -------------------------------------------------------------------------------------------------

    def complete(self, params: lsp.CompletionParams) -> list[lsp.CompletionItem]:
        """Completions at a position."""
        places = self.places(params.text_document.uri)
        return completions(places, places.offset(params.position), self.offer)

    def signature_help(self, params: lsp.SignatureHelpParams) -> lsp.SignatureHelp | None:
        """Signature help for the call being typed."""
        places = self.places(params.text_document.uri)
        return signatures(places.text, places.offset(params.position), self.offer)

    def handle_hover(self, params: lsp.HoverParams) -> lsp.Hover | None:
        """Hover text for a name."""
        if (found := self.name_at(params.text_document.uri, params.position)) is None:
            return None
        places, span, meaning = found
        text = describe(places.text[slice(*span)], meaning, self.names(places.text))
        return lsp.Hover(lsp.MarkupContent(lsp.MarkupKind.Markdown, text), places.range(span))

    def find_definition(self, params: lsp.DefinitionParams) -> lsp.Location | None:
        """Where a name is declared: in the script, or in the code of a controller."""
        if (found := self.name_at(params.text_document.uri, params.position)) is None:
            return None
        places, _, meaning = found
        match meaning:
            case Variable():
                return lsp.Location(params.text_document.uri, places.range(meaning.span))
            case tree.JobNode():
                return lsp.Location(params.text_document.uri, places.range(meaning.name.span))
            case Activity():
                return self._code_of(meaning)
        return None

    def _code_of(self, activity: Activity) -> lsp.Location | None:
        """The method of an activity, if it has one."""
        code = self.registry.implementations.get((activity.name, 0))
        try:
            function = inspect.unwrap(code.function) if code else None
            file = inspect.getsourcefile(function)  # type: ignore[arg-type]  # None raises TypeError, too
            line = inspect.getsourcelines(function)[1] - 1  # type: ignore[arg-type]
        except TypeError, OSError:
            return None
        start = lsp.Position(line, 0)
        return lsp.Location(Path(file).as_uri(), lsp.Range(start, start)) if file else None

    def find_references(self, params: lsp.ReferenceParams) -> list[lsp.Location]:
        """All uses of a name."""
        if (found := self.name_at(params.text_document.uri, params.position)) is None:
            return []
        places, _, meaning = found
        spans = self.names(places.text).uses(meaning)
        return [lsp.Location(params.text_document.uri, places.range(span)) for span in spans]

    def prepare_rename(self, params: lsp.PrepareRenameParams) -> lsp.Range | None:
        """The name at a position, if the script declares it."""
        found = self.name_at(params.text_document.uri, params.position)
        return found[0].range(found[1]) if found and isinstance(found[2], Variable | tree.JobNode) else None

    def rename(self, params: lsp.RenameParams) -> lsp.WorkspaceEdit:
        """The edits that rename a variable or job. Raises JsonRpcInvalidParams with the reason."""
        places = self.places(params.text_document.uri)
        try:
            spans = rename(self.names(places.text), places.offset(params.position), params.new_name)
        except ValueError as reason:
            raise JsonRpcInvalidParams(str(reason)) from None
        edits = [lsp.TextEdit(places.range(span), params.new_name) for span in spans]
        return lsp.WorkspaceEdit({params.text_document.uri: edits})

    # --- the whole document ------------------------------------------------------------------------------------

    def format_document(self, params: lsp.DocumentFormattingParams) -> list[lsp.TextEdit] | None:
        """Format the script; no edits if it does not parse."""
        places = self.places(params.text_document.uri)
        try:
            text = format_source(places.text)
        except ScriptError:
            return None
        return [lsp.TextEdit(places.range((0, len(places.text))), text)] if text != places.text else []

    def list_symbols(self, params: lsp.DocumentSymbolParams) -> list[lsp.DocumentSymbol]:
        """The jobs of a script."""
        places = self.places(params.text_document.uri)
        return [
            lsp.DocumentSymbol(name, lsp.SymbolKind.Function, places.range(job.span), places.range(job.name.span))
            for name, job in self.names(places.text).jobs.items()
        ]


def _to_lsp_diagnostic(fault: Diagnostic, places: PositionMap) -> lsp.Diagnostic:
    """Convert to an editor diagnostic, folding the fix into its single message."""
    text = "\n".join(filter(None, (fault.message, fault.label, fault.help)))
    tags = [lsp.DiagnosticTag.Unnecessary] if fault.code in _UNUSED else None
    return lsp.Diagnostic(
        places.range(fault.span), text, _SEVERITIES[fault.severity], fault.code, source="meshwit", tags=tags
    )


def rename(names: ScriptNames, offset: int, name: str) -> list[Span]:
    """The spans to rename. Raises ValueError if the script's meaning would change."""
    found = names.at(offset)
    if found is None or not isinstance(found[1], Variable | tree.JobNode):
        raise ValueError("only variables and jobs of the script can be renamed")
    if tokenize(name, DEFAULT_LIMITS).kinds[:2] != [NAME, "end"]:
        raise ValueError(f"`{name}` is not a name: it has letters, digits and `_`, and starts with no digit")
    spans = names.uses(found[1])
    text = names.text
    for start, end in reversed(spans):
        text = f"{text[:start]}{name}{text[end:]}"
    before = Counter(fault.code for fault in find_diagnostics(names.text, names.offer))
    for fault in find_diagnostics(text, names.offer):
        if not before[fault.code]:
            raise ValueError(fault.message)
        before[fault.code] -= 1
    return spans
