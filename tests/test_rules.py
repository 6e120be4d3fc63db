"""The rules of the house, as tests: who imports whom, what cores may not use, how large a module may be.

Sources are read, not imported.
"""

import ast
import gc
import re
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from meshwit.plugins.discovery import installed

ROOT = Path(__file__).parent.parent
PACKAGE = ROOT / "meshwit"
LINES_MAX = 800
TEST_MODULES_WITHOUT_PLACEMENT_MAX = 5
VAGUE_NAMES = {"utils", "util", "helpers", "helper", "common", "manager", "base", "misc"}

SHARED = "attempts blob cancel_shield codec events extras files lazy model moved_modules outcome system version"
"""Every package may import those of these that are below it."""
PACKAGE_IMPORTS = {
    **dict.fromkeys(SHARED.split(), ""),
    "events": "lang.control",
    "outcome": "lang.control",
    "reporting": "lang.control",
    "lang": "",
    "requirements": "",
    "bench": "requirements",
    "gossip": "",
    "dht": "",
    "environments": "bench",
    "workspace": "",
    "workspace.file_view": "bench workspace",
    "named_paths": "lang workspace",
    "programs": "bench named_paths workspace workspace.file_view",
    "pycall.pickling": "",
    "pycall": "environments named_paths programs pycall.pickling workspace workspace.file_view",
    "plugins": "bench environments lang programs pycall.pickling requirements workspace workspace.file_view",
    "editor": "lang plugins",
}
"""What a package may load on import, besides `SHARED`. A listed subpackage does not count as part of its parent."""
PEER_SHARED = "bench dht gossip lang plugins reporting.borrowed_work requirements"
VIEW_INTERFACE = (
    "workspace.file_view.availability workspace.file_view.call_protocol workspace.credentials "
    "workspace.file_view.view_or_copy workspace.file_view.view_variables workspace.file_view.batches.slot_batch"
)
FOLDERS = "named_paths programs workspace workspace.file_view"
CALLER = "environments pycall.caller_context"
PEER_IMPORTS = {
    "timers": ("", ""),
    "policy": ("", ""),
    "blobs": ("", ""),
    "exec": ("", f"{VIEW_INTERFACE} environments pycall.pickling pycall.worker"),
    "forking": ("exec", "pycall.own_code pycall.program_imports workspace workspace.file_view"),
    "trust": ("policy", ""),
    "transport": ("trust", ""),
    "transport.shared_memory": ("exec", ""),
    "protocol": ("exec transport", f"{CALLER} {VIEW_INTERFACE}"),
    "control": ("cache.known_profiles cache.upload_store protocol timers", f"{FOLDERS} pycall.caller_context"),
    "transport.nat": ("control transport", ""),
    "rates": ("exec protocol sched", ""),
    "leader": ("exec policy protocol rates sched", f"{CALLER} {FOLDERS}"),
    "worker": ("exec forking policy protocol", f"{CALLER} {VIEW_INTERFACE} pycall.program_imports"),
    "replication": ("leader protocol timers trust", ""),
    "jobs.remote": ("control leader protocol", ""),
    "bulletin": ("control timers transport trust", ""),
    "mesh": ("control exec policy rates timers transport transport.nat trust", VIEW_INTERFACE),
}
"""The same for the packages of a peer: inside `peer`, and outside it besides `PEER_SHARED`.

Leader and worker share only the protocol. The packages that are not listed assemble a peer, and may import all of it.
"""
PACKAGE_IMPORTS |= {
    f"peer.{package}": " ".join([PEER_SHARED, outer, *(f"peer.{name}" for name in inner.split())])
    for package, (inner, outer) in PEER_IMPORTS.items()
}
PACKAGE_IMPORTS["peer.sched"] = ""
PACKAGE_IMPORTS["peer"] = " ".join(
    [PEER_SHARED, CALLER, FOLDERS, "pycall.folder_queries pycall.interpreters pycall.served_folder updates"]
    + [package for package in PACKAGE_IMPORTS if package.startswith("peer.")]
)

CORES = (
    "meshwit/attempts",
    "meshwit/lang",
    "meshwit/gossip",
    "meshwit/peer/sched",
    "meshwit/peer/leader",
    "meshwit/peer/worker",
    "meshwit/peer/protocol",
    "meshwit/peer/policy",
)
"""Packages of cores, but for their shells."""
SHELLS = {
    "meshwit/lang/parameter_binding.py",
    "meshwit/peer/leader/leader_service.py",
    "meshwit/peer/leader/running_job.py",
    "meshwit/peer/leader/progress/job_feed.py",
    "meshwit/peer/leader/file_sending.py",
    "meshwit/peer/leader/held_messages.py",
    "meshwit/peer/leader/committed_calls.py",
    "meshwit/peer/leader/persistent_callers.py",
    "meshwit/peer/leader/verification/content_comparison.py",
    *(
        f"meshwit/peer/leader/process/{name}.py"
        for name in ("main", "pool", "runtime", "hosted_leader", "leader_proxy")
    ),
    "meshwit/peer/leader/worker_messenger.py",
    "meshwit/peer/leader/worker_reports.py",
    "meshwit/peer/worker/worker_service.py",
    "meshwit/peer/worker/connection_claims.py",
    "meshwit/peer/worker/step_environments.py",
    "meshwit/peer/worker/step_templates.py",
    "meshwit/peer/worker/file_view_fallback.py",
    "meshwit/peer/protocol/route.py",
    "meshwit/peer/protocol/large_outcome.py",
}
CORE_MODULES = (
    "meshwit/peer/jobs/standby_ranking.py",
    "meshwit/workspace/commits/validation.py",
    "meshwit/workspace/commits/rerun_placement.py",
    "meshwit/workspace/commits/tool_state.py",
    *(f"meshwit/workspace/file_view/{name}.py" for name in ("module_searches", "stalls", "view_or_copy")),
    "meshwit/workspace/observations.py",
    *(f"meshwit/programs/run_cache/{name}.py" for name in ("listed_names", "program_traits", "run_settings")),
    "meshwit/peer/forking/template_choice.py",
    "meshwit/pycall/program_imports.py",
    "meshwit/peer/exec/pool_core.py",
    "meshwit/peer/exec/pool_crashes.py",
    "meshwit/peer/exec/pool_dispatch.py",
    "meshwit/peer/exec/pool_state.py",
    "meshwit/peer/exec/pool_effects.py",
    *(
        f"meshwit/peer/blobs/{name}.py"
        for name in (
            "messages",
            "effects",
            "manifest",
            "settings",
            "chunk_sources",
            "chunk_picker",
            "blob_fetch",
            "uploads",
            "transfers",
            "site_import",
        )
    ),
    *(
        f"meshwit/peer/transport/nat/{name}.py"
        for name in (
            "doctor_findings",
            "messages",
            "relay_choice",
            "path_monitor",
            "reachability",
            "relay_budget",
            "reply_codes",
        )
    ),
    "meshwit/peer/transport/shared_memory/messages.py",
    "meshwit/peer/exchange/credit/ledger.py",
    "meshwit/peer/bulletin/replica.py",
    "meshwit/peer/exchange/identity.py",
    *(f"meshwit/peer/exchange/board/{name}.py" for name in ("messages", "offers", "offer_table")),
    *(f"meshwit/peer/people/{name}.py" for name in ("mesh_policy", "usage", "working_hours")),
    *(f"meshwit/peer/jobs/queue/{name}.py" for name in ("start_times", "timetable", "wait_reasons")),
    "meshwit/peer/rates/peer_speeds.py",
    "meshwit/peer/rates/item_durations.py",
    *(
        f"meshwit/peer/replication/{name}.py"
        for name in (
            "records",
            "effects",
            "settings",
            "failover_states",
            "tracked_job",
            "job_table",
            "log_replication",
            "leadership",
            "valid_records",
            "record_builder",
            "record_batches",
        )
    ),
    *(
        f"meshwit/peer/trust/{name}.py"
        for name in (
            "certificates",
            "expulsions",
            "membership",
            "join_tokens",
            "join_codes",
            "code_words",
            "joiner",
            "admitter",
            "join_effects",
            "join_messages",
            "join_proofs",
            "joining",
            "ownership_claims",
            "ownership_table",
            "role_table",
        )
    ),
    *(
        f"meshwit/peer/transport/{name}.py"
        for name in (
            "addresses",
            "frames",
            "handshake/states",
            "handshake/messages",
            "handshake/failures",
            "peer_info",
            "session_messages",
            "datagram_encryption",
            "host_limits",
            "traffic",
            "link_errors",
            "settings",
        )
    ),
    *(
        f"meshwit/peer/mesh/{name}.py"
        for name in (
            "roster",
            "peer_views",
            "peer_records",
            "load_reports",
            "neighbour_selection",
            "lan/sightings",
            "benchmark_queue",
            "membership/merge_decision",
            "doctor/diagnosis",
            "clock_skew",
        )
    ),
)
NOT_IN_CORES = {
    "time",
    "random",
    "secrets",
    "os",
    "socket",
    "subprocess",
    "threading",
    "asyncio",
    "anyio",
    "trio",
    "psutil",
    "multiprocessing",
    "tempfile",
    "shutil",
    "platform",
}
NOW = {"now", "utcnow", "today", "uuid1", "uuid4", "monotonic", "perf_counter"}


def name_of(path: Path) -> str:
    """The dotted name of a module."""
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


MODULES = {name_of(path): path for path in sorted(PACKAGE.rglob("*.py"))}


@cache
def read_trees() -> dict[str, ast.Module]:
    """This takes seconds, so it must not happen during the collection, which every worker repeats."""
    gc.disable()  # collections would take longer than the parser
    try:
        return {name: ast.parse(path.read_text(encoding="utf-8")) for name, path in MODULES.items()}
    finally:
        gc.enable()


@pytest.fixture(scope="module", autouse=True)
def _free_trees() -> Iterator[None]:
    yield
    read_trees.cache_clear()


def statements_at_import(tree: ast.Module) -> Iterator[ast.stmt]:
    """What runs when a module is imported: its own level, `if` and `try` included, `TYPE_CHECKING` not."""
    pending: list[ast.stmt] = list(tree.body)
    while pending:
        node = pending.pop(0)
        yield node
        match node:
            case ast.If(test=ast.Name(id="TYPE_CHECKING")):
                pending += node.orelse
            case ast.If():
                pending += node.body + node.orelse
            case ast.Try():
                pending += node.body + node.orelse + node.finalbody + [one for h in node.handlers for one in h.body]
            case ast.With() | ast.ClassDef():
                pending += node.body


@cache
def imported(name: str, *, with_types: bool = False) -> set[str]:
    """The modules of ours that a module imports when it is imported, and optionally those for type checkers."""
    found: set[str] = set()
    for node in ast.walk(read_trees()[name]) if with_types else statements_at_import(read_trees()[name]):
        if isinstance(node, ast.Import):
            found |= {each.name for each in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            inner = {f"{node.module}.{each.name}" for each in node.names}
            found |= {each for each in inner if each in MODULES}
            if not inner <= MODULES.keys():
                found.add(node.module)
    return {each for each in found if each in MODULES}


def inside(name: str, part: str) -> bool:
    return name == part or name.startswith(f"{part}.")


@cache
def find_package(module: str) -> str:
    """The innermost key of `PACKAGE_IMPORTS` that contains a module."""
    return max((package for package in PACKAGE_IMPORTS if inside(module, f"meshwit.{package}")), key=len, default="")


def list_modules(package: str) -> list[str]:
    return [module for module in MODULES if inside(module, f"meshwit.{package}") and find_package(module) == package]


def find_lazy_imports(module: str) -> set[str]:
    source = MODULES[module].read_text(encoding="utf-8")
    return set(re.findall(r'(?:lazy_module|import_module|__import__)\(\s*f?"(meshwit(?:\.\w+)+)', source))


def read_layers() -> list[str]:
    """The top-level packages and modules from top to bottom, as the architecture page draws them."""
    page = (ROOT / "docs" / "architecture.md").read_text(encoding="utf-8")
    drawing = page.partition("## Layers")[2].split("```")[1]
    return [name for line in drawing.splitlines() for name in line.partition("|")[2].split()]


# --- imports -----------------------------------------------------------------------------------------------------


def test_layers_list_every_package():
    assert sorted(read_layers()) == sorted({module.split(".")[1] for module in MODULES if module != "meshwit"})


def test_imports_point_down():
    """Lazy imports and those for type checkers count too."""
    layers = read_layers()
    upward = [
        f"{module} imports {other}"
        for module in MODULES
        for other in imported(module, with_types=True) | find_lazy_imports(module)
        if "meshwit" not in (module, other) and layers.index(other.split(".")[1]) < layers.index(module.split(".")[1])
    ]
    assert upward == []


def test_lazy_imports_exist():
    assert {other for module in MODULES for other in find_lazy_imports(module)} - set(MODULES) == set()


@pytest.mark.parametrize("package", PACKAGE_IMPORTS)
def test_package_imports_are_allowed(package):
    allowed = [f"meshwit.{name}" for name in f"{package} {SHARED} {PACKAGE_IMPORTS[package]}".split()]
    wrong = [
        f"{module} imports {other}"
        for module in list_modules(package)
        for other in imported(module) - {"meshwit"}
        if not any(inside(other, name) and find_package(other) == find_package(name) for name in allowed)
    ]
    assert wrong == []


def test_control_operations_import_nothing():
    """Events and outcomes contain a `Failure`, and must not load the language for it."""
    assert imported("meshwit.lang.control") == set()


def test_cli_is_imported_only_by_main():
    others = [name for name in MODULES if not inside(name, "meshwit.cli") and name != "meshwit.__main__"]
    assert [name for name in others for other in imported(name, with_types=True) if inside(other, "meshwit.cli")] == []


def test_no_import_cycle():
    """Depth first: a module met again while it is being imported closes a cycle. Imports for types count too."""
    done: set[str] = set()
    cycles: list[str] = []

    def visit(name: str, trail: list[str]) -> None:
        if name in trail:
            cycles.append(" -> ".join([*trail[trail.index(name) :], name]))
            return
        if name in done:
            return
        for other in sorted(imported(name, with_types=name != "meshwit")):  # the root re-exports its parts
            visit(other, [*trail, name])
        done.add(name)

    for name in MODULES:
        visit(name, [])
    assert cycles == []


def test_no_import_inside_a_function():
    """`importlib` says aloud that a module is loaded late; an `import` there hides it."""
    wrong = []
    for name, tree in read_trees().items():
        for function in ast.walk(tree):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
                inner = [node for node in ast.walk(function) if isinstance(node, ast.Import | ast.ImportFrom)]
                wrong += [f"{name}:{node.lineno}" for node in inner]
    assert wrong == []


SYSTEM_MODULES = {"fcntl", "msvcrt", "pty", "resource", "termios", "tty", "winreg"}
SYSTEM_NAMES = {"sys.platform", "os.name", "platform.system", "os.link", "os.killpg", "ctypes.windll"}
SYSTEM_METHODS = {"hardlink_to", "create_time"}
"""These fail on Android."""
MAY_TEST_THE_SYSTEM = ("meshwit.system", "meshwit.plugins.blender.addon", "meshwit.plugins.blender.inside")
"""Code that runs in Blender cannot import meshwit."""


def is_system_specific(node: ast.AST) -> bool:
    match node:
        case ast.alias(name=name) | ast.ImportFrom(module=name):
            return name in SYSTEM_MODULES
        case ast.Attribute(value=value, attr=attr):
            return attr in SYSTEM_METHODS or (isinstance(value, ast.Name) and f"{value.id}.{attr}" in SYSTEM_NAMES)
        case ast.keyword(arg="creationflags" | "start_new_session"):
            return True
    return False


def test_system_specific_code_is_in_one_package():
    """Use `meshwit.system.SYSTEM`, and add to its interface what is missing."""
    portable = [name for name in read_trees() if not any(inside(name, each) for each in MAY_TEST_THE_SYSTEM)]
    for_mypy = 'assert sys.platform == "linux" or not TYPE_CHECKING'
    found = (
        (name, node.lineno) for name in portable for node in ast.walk(read_trees()[name]) if is_system_specific(node)
    )
    wrong = [
        f"{name}:{line}" for name, line in found if MODULES[name].read_text("utf-8").split("\n")[line - 1] != for_mypy
    ]
    assert wrong == []


MAY_OPEN_DESCRIPTORS = ("meshwit.system.disks.descriptors", "meshwit.system.mounting.launcher")
"""The launcher runs only on Linux, and cannot import meshwit."""


def opens_descriptor(node: ast.AST) -> bool:
    match node:
        case ast.Attribute(value=ast.Name(id=module), attr="open"):
            return module.strip("_") in ("os", "posix", "nt")
        case ast.ImportFrom(module="os" | "posix" | "nt", names=names):
            return any(each.name in ("open", "*") for each in names)
        case ast.Attribute(attr="O_TEXT" | "open_osfhandle"):
            return True
    return False


def test_descriptors_are_opened_in_one_place():
    """Use `open_descriptor`. On Windows, `os.open` alone changes the bytes of a file."""
    found = {name for name, tree in read_trees().items() if any(map(opens_descriptor, ast.walk(tree)))}
    assert found == set(MAY_OPEN_DESCRIPTORS)


# --- cores -------------------------------------------------------------------------------------------------------


def core_modules() -> list[str]:
    places = [ROOT / each for each in CORES]
    return [
        name
        for name, path in MODULES.items()
        if (path_name := path.relative_to(ROOT).as_posix()) not in SHELLS
        and (any(path.is_relative_to(place) for place in places) or path_name in CORE_MODULES)
    ]


def test_there_are_cores():
    assert len(core_modules()) > 30


def test_every_listed_module_exists():
    assert [path for path in (*CORES, *SHELLS, *CORE_MODULES) if not (ROOT / path).exists()] == []


@pytest.mark.parametrize("name", core_modules())
def test_a_core_has_no_clock_no_chance_and_no_io(name):
    wrong = []
    for node in ast.walk(read_trees()[name]):
        match node:
            case ast.Import(names=names):
                wrong += [each.name for each in names if each.name.split(".")[0] in NOT_IN_CORES]
            case ast.ImportFrom(module=str(module)):
                wrong += [module] if module.split(".")[0] in NOT_IN_CORES else []
            case ast.Call(func=ast.Attribute(attr=attr)) if attr in NOW:
                wrong.append(f"{attr}() on line {node.lineno}")
            case ast.Call(func=ast.Name(id="open" | "print" | "input" as called)):
                wrong.append(f"{called}() on line {node.lineno}")
            case ast.AsyncFunctionDef():
                wrong.append(f"async def {node.name}")
    assert wrong == []


# --- shape -------------------------------------------------------------------------------------------------------


def test_no_module_is_too_long():
    lines = {name: path.read_text(encoding="utf-8").count("\n") for name, path in MODULES.items()}
    assert {name: count for name, count in lines.items() if count > LINES_MAX} == {}


def test_every_module_says_what_it_is():
    assert [name for name, tree in read_trees().items() if not ast.get_docstring(tree)] == []


def public_definitions(tree: ast.Module) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef]:
    """Functions and classes of a module whose names have no underscore in front."""
    for node in tree.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) and not node.name.startswith("_"):
            yield node


def test_public_functions_and_classes_have_docstrings():
    wrong = []
    for name, tree in read_trees().items():
        for node in public_definitions(tree):
            overloaded = any(isinstance(each, ast.Name) and each.id == "overload" for each in node.decorator_list)
            if not ast.get_docstring(node) and not overloaded:
                wrong.append(f"{name}.{node.name}")
    assert wrong == []


def test_a_public_class_name_means_one_thing():
    """A search for a class finds it. `Text` is three things: scripts and plugins name them so."""
    places: dict[str, list[str]] = {}
    for name, tree in read_trees().items():
        for node in tree.body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_") and node.name != "Text":
                places.setdefault(node.name, []).append(name)
    assert {name: modules for name, modules in places.items() if len(modules) > 1} == {}


def test_names_of_modules_say_something():
    assert [name for name in MODULES if name.split(".")[-1].strip("_") in VAGUE_NAMES] == []


def test_names_of_test_files_are_unique():
    """Or pytest loads one of them for both. In a package, the package is part of the name."""
    files = [path for path in Path(__file__).parent.rglob("test_*.py") if not (path.parent / "__init__.py").exists()]
    names = Counter(path.name for path in files)
    assert [name for name, count in names.items() if count > 1] == []


def test_few_test_modules_turn_placement_off():
    """Use a requirement or `tests.gates`. A module also counts if it imports from one that does so."""
    paths = set((ROOT / "tests").rglob("*.py")) - {ROOT / "tests/accounts.py", ROOT / "tests/test_rules.py"}
    sources = {name_of(path): path.read_text(encoding="utf-8") for path in paths}
    found, words = set(), ["NO_RECALL", "RECALL_VARIABLE", "MESHWIT_FILE_VIEW_RECALL"]
    while more := {name for name, source in sources.items() if any(word in source for word in words)} - found:
        found |= more
        words = [*more, *(" import ".join(name.rsplit(".", 1)) for name in more)]
    assert [name for name in found if ".test_" not in name] == [], "a fixture or helper would hide its users"
    assert len(found) <= TEST_MODULES_WITHOUT_PLACEMENT_MAX, sorted(found)


def test_the_language_names_no_activity():
    """Controllers declare hints for their activities. Only help on syntax may quote the core library."""
    activities = {name for name in installed().offer.activities if "." in name}
    block_keywords = {"Parallel.ForEach", "Parallel.Invoke"}
    core_library = ("Grid.", "Int.", "Math.", "Parallel.", "Text.", "Transform.")
    wrong = []
    for module in list_modules("lang"):
        nodes = list(ast.walk(read_trees()[module]))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
                named = set(re.findall(r"\w+\.\w+", node.value)) & activities - block_keywords
                wrong += [(module, name) for name in named if name == node.value or not name.startswith(core_library)]
    assert wrong == []
