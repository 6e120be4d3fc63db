"""Compiles scripts against the installed controllers, and reports a broken controller as an error of its own."""

from meshwit.client.errors import CommandError
from meshwit.client.jobs.script_sources import ScriptSource
from meshwit.lang.check.checker import compile_script, try_compile
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.diagnostics import Diagnostic
from meshwit.plugins.discovery import BrokenController, installed
from meshwit.plugins.registry import ControllerClash, Registry

_HINT = "repair or uninstall it: until then no script can run"


def installed_registry() -> Registry:
    """The registry of all installed controllers. Raises CommandError if one that ships with meshwit is broken."""
    try:
        return installed()
    except (BrokenController, ControllerClash) as reason:
        raise CommandError(str(reason), _HINT) from reason
    except Exception as reason:  # a third-party controller can raise anything on import
        raise CommandError(f"an installed controller is broken: {type(reason).__name__}: {reason}", _HINT) from reason


def compile_or_raise(source: ScriptSource) -> CompiledScript:
    """Compile the script. Raises ScriptError for its errors."""
    return compile_script(source.text, installed_registry().offer, source.name)


def diagnose(source: ScriptSource) -> tuple[CompiledScript | None, list[Diagnostic]]:
    """The compiled script, or None if it has errors, and its errors and warnings in source order."""
    return try_compile(source.text, installed_registry().offer, source.name)
