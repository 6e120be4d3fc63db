"""Examples in the documentation: scripts compile, run and fail as shown, Python and commands run.

Blocks of docs/, README.md and CONTRIBUTING.md are taken by the language of their fence; words behind it ask for
more. Lines of a script without a `Job` stand in the body of one.

===============  =====================================================================================================
`wit`            compiles without an error
`wit run`        is run besides; the comments `~ text ~` behind statements are the texts of `Trace`, in order
`wit-error`      gives exactly the diagnostics in its comments `~ WIT301: message ~`, each on its line; the message may
                 be missing. Codes behind the fence's language are given somewhere, besides
`python`         is executed; the blocks of a page share their names and one folder
`console run`    its lines `$ meshwit …` are run, as on a device in no mesh; each line shown below one is printed, in
                 this order. A line `…` stands for any number
`console mesh`   is run in a shell on two devices by `tests/examples/test_manual.py`, which says what it compares
`sh`, `console`  are pasted into bash, zsh and PowerShell by `tests/examples/test_pasted_lines.py`
`posix`          is not pasted into PowerShell; the text before the block says so
`on=NAME`        is run on that device by `tests/examples/test_first_pages.py`, for the README and the tutorial
`file=NAME`      the block is first written to that file of the page's folder; a Python file is imported
`whole`          a script that is not put into a job
`skip`           nothing more is done with the block
===============  =====================================================================================================
"""

import importlib
import importlib.util
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import click
import pytest

import meshwit
from docs.site.sources import format_navigation
from meshwit.bench import scores
from meshwit.cli.app import COMMANDS
from meshwit.cli.app import load as load_command
from meshwit.cli.hosting.up_join import approval_lines, format_meshes
from meshwit.dht.settings import DirectorySettings
from meshwit.gossip.config import GossipConfig
from meshwit.lang.check.checker import compile_script
from meshwit.lang.diagnostics import CODES, Diagnostic
from meshwit.lang.limits import DEFAULT_LIMITS
from meshwit.lang.runtime.job_tasks import list_fallbacks
from meshwit.lang.syntax.lexer import SourceLimits
from meshwit.lang.types import COLLECTION_ITEMS_MAX, STRING_CHARS_MAX
from meshwit.lang.value_sizes import CHARACTERS_PER_ITEM
from meshwit.lang.value_text import NESTING_MAX, TEXT_CHARS_MAX
from meshwit.peer.mesh import address_book, directory_advertiser, load_reports, neighbour_selection
from meshwit.peer.mesh.membership import mesh_search
from meshwit.peer.monitors import device_watch
from meshwit.peer.policy import work_permission
from meshwit.peer.transport import sockets
from meshwit.peer.transport.datagram_encryption import DATAGRAM_BYTES_MAX
from meshwit.peer.transport.frames import LIMITS, PAYLOAD_BYTES_MAX, Channel
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.trust import certificates, join_codes
from meshwit.plugins.blender.controller import Render
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry
from simulations.scenarios import SCENARIOS

ROOT = Path(__file__).parents[1]
PAGES = [
    *sorted((ROOT / "docs").rglob("*.md")),
    *(page for name in ("README.md", "CONTRIBUTING.md") if (page := ROOT / name).exists()),
]
FENCE = re.compile(r"^```([\w-]+)[ \t]*([^\n]*)\n(.*?)^```[ \t]*$", re.MULTILINE | re.DOTALL)
FAULT = re.compile(r"~ (WIT\d{3})(?:: (.*?))? ~")
TEXT = re.compile(r"~ (.*?) ~")
CODE = re.compile(r"WIT\d{3}")
LONG = {"docs/guides/jobs.md", "docs/guides/many-files.md", "docs/guides/python.md"}
"""Pages that take seconds to run. Their scripts are still compiled in every run."""


def read_page(name: str) -> str:
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def in_a_job(text: str) -> str:
    """The text as a whole script: its lines stand in a job if it has none."""
    return text if "Job:" in text else f"Job:Main()\n{{\n{text}}}\n"


class Block(NamedTuple):
    """One fenced block of a page."""

    page: Path
    line: int
    language: str
    words: tuple[str, ...]
    text: str

    @property
    def file(self) -> str:
        return next((word.removeprefix("file=") for word in self.words if word.startswith("file=")), "")

    @property
    def script(self) -> str:
        return self.text if "whole" in self.words else in_a_job(self.text)

    @property
    def line_of_script(self) -> int:
        """The line of the script on which the block's text begins, less one."""
        return 0 if self.script == self.text else 2


@cache
def blocks() -> list[Block]:
    found = []
    for page in PAGES:
        text = page.read_text(encoding="utf-8")
        for match in FENCE.finditer(text):
            line = text.count("\n", 0, match.start()) + 1
            found.append(Block(page, line, match[1], tuple(match[2].split()), match[3]))
    return found


def of(*languages: str) -> list[Any]:
    chosen = [block for block in blocks() if block.language in languages and "skip" not in block.words]
    return [pytest.param(block, id=f"{block.page.name}:{block.line}") for block in chosen]


@cache
def registry() -> Registry:
    """All controllers, those of other distributions too; one extra is never there, for WIT405."""

    class Absent(Render):
        modules = ("no_such_module",)

    Absent.__name__, Absent.__qualname__, Absent.__module__ = "Render", "Render", Render.__module__
    return Registry([Absent() if type(one) is Render else one for one in installed().controllers.values()])


def diagnostics(script: str) -> list[Diagnostic]:
    try:
        return meshwit.compile(script, registry=registry()).warnings
    except meshwit.ScriptError as error:
        return error.diagnostics


def skip_without_extra(found: list[Diagnostic]) -> None:
    for one in found:
        if one.code == "WIT405":
            pytest.skip(one.message)


# --- scripts -----------------------------------------------------------------------------------------------------


@pytest.mark.processes
@pytest.mark.parametrize("block", of("wit"))
def test_script_examples_run_as_documented(block: Block) -> None:
    try:
        program = meshwit.compile(block.script)
    except meshwit.ScriptError as error:
        errors = [one for one in error.diagnostics if one.severity.value == "error"]
        skip_without_extra(errors)
        pytest.fail(f"{block.page.name}:{block.line}: {[(one.code, one.message) for one in errors]}")
    if "run" in block.words:
        outcome = meshwit.run(program)
        assert outcome.state == "completed", outcome.error
        assert outcome.trace == TEXT.findall(block.text)


@pytest.mark.parametrize("block", of("wit-error"))
def test_wrong_examples_give_their_diagnostics(block: Block) -> None:
    found = diagnostics(block.script)
    expected = []
    for number, line in enumerate(block.text.splitlines(), 1):
        expected += [(number, code, message) for code, message in FAULT.findall(line)]
    by_line = []
    for one in found:
        number = block.script.count("\n", 0, one.span[0]) + 1 - block.line_of_script
        message = next((m for n, code, m in expected if (n, code) == (number, one.code)), None)
        by_line.append((number, one.code, one.message if message else ""))
    anywhere = {word for word in block.words if CODE.fullmatch(word)}
    rest = [one for one in by_line if one[1] not in anywhere]
    assert sorted(rest) == sorted(expected)
    assert anywhere <= {one.code for one in found}


# --- Python and commands -------------------------------------------------------------------------------------------


def pages_that_run() -> list[Any]:
    candidates = (param.values[0] for param in of("python", "console"))
    pages = dict.fromkeys(block.page for block in candidates if block.language == "python" or "run" in block.words)
    names = [page.relative_to(ROOT).as_posix() for page in pages]
    return [pytest.param(ROOT / name, id=name, marks=[pytest.mark.long] if name in LONG else []) for name in names]


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder of a page: current, and on the module path."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    before = dict(sys.modules)
    yield tmp_path
    for name in list(sys.modules):
        if (getattr(sys.modules[name], "__file__", None) or "").startswith(str(tmp_path)):
            del sys.modules[name]
    # `drjit.auto` replaces itself on first use, and crashes the interpreter if its placeholder is put back.
    for name, module in before.items():
        sys.modules.setdefault(name, module)


def hide_module(name: str) -> None:
    """Unloads other modules of that name; they come back at the end of the page."""
    for loaded in [each for each in list(sys.modules) if each == name or each.startswith(f"{name}.")]:
        del sys.modules[loaded]


@pytest.mark.processes
@pytest.mark.parametrize("page", pages_that_run())
def test_python_and_shell_examples_run(page: Path, folder: Path) -> None:
    names: dict[str, Any] = {"__name__": "__docs__"}
    for block in (one for one in blocks() if one.page == page):
        if block.file:
            (folder / block.file).parent.mkdir(parents=True, exist_ok=True)
            (folder / block.file).write_text(block.text, encoding="utf-8")
            if block.file.endswith(".py") and "/" not in block.file:
                hide_module(block.file.removesuffix(".py"))
        if "skip" in block.words:
            continue
        if re.search(r"meshwit[. ]each", block.text) and not shutil.which("sh"):
            pytest.skip("this system has no POSIX shell")
        if block.language == "python" and block.file:
            importlib.invalidate_caches()
            importlib.import_module(block.file.removesuffix(".py"))
        elif block.language == "python":
            exec(compile(block.text, f"{page.name}:{block.line}", "exec"), names)
        elif block.language == "console" and "run" in block.words:
            for command, shown in commands(block.text):
                assert_prints(command, shown, folder)


def commands(text: str) -> Iterator[tuple[str, list[str]]]:
    """The commands of a console block, each with the lines shown below it."""
    parts = re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]
    for part in parts:
        command, *shown = part.rstrip().splitlines()
        yield command, shown


def assert_prints(command: str, shown: list[str], folder: Path) -> None:
    program, *arguments = shlex.split(command)
    assert program == "meshwit", command
    path = os.pathsep.join([str(folder), str(ROOT), *filter(None, [os.environ.get("PYTHONPATH", "")])])
    home = str(folder / "home")
    environment = {**os.environ, "PYTHONPATH": path, "COLUMNS": "100", "NO_COLOR": "1", "MESHWIT_HOME": home}
    ran = subprocess.run(
        [sys.executable, "-m", "meshwit", *arguments],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
    )
    printed = [line.rstrip() for line in (ran.stdout + ran.stderr).splitlines()]
    rest = iter(printed)
    for line in shown:
        if line.strip() and line.strip() != "…":
            assert any(line.rstrip() == one for one in rest), f"{command}: no line `{line}` in {printed}"


# --- diagnostics.md ------------------------------------------------------------------------------------------------


def explained() -> dict[str, tuple[str, str, str]]:
    """Fault, wrong and right example of each code."""
    text = read_page("reference/diagnostics.md")
    rows = [[cell.strip() for cell in row.split("|")[1:-1]] for row in text.splitlines() if row.startswith("| WIT")]
    return {fault[:6]: (fault[8:], script_of(wrong), script_of(right)) for fault, wrong, right in rows}


def script_of(cell: str) -> str:
    return cell.strip("`").replace("`<br>`", "\n") + "\n"


def test_every_code_is_explained_under_its_title() -> None:
    found = explained()
    assert list(found) == list(CODES)
    for code, title in CODES.items():
        assert re.match(re.escape(title) + r"(\. |$)", found[code][0]), code


def test_every_code_that_is_used_is_registered() -> None:
    used = {code for file in (ROOT / "meshwit").rglob("*.py") for code in CODE.findall(file.read_text("utf-8"))}
    assert used == CODES.keys()


TOO_LARGE = {
    "WIT150": "Job:Main() { } " + " " * SourceLimits().source_chars,
    "WIT151": "Job:Main() { Int:n = " + "(" * 150 + "1" + ")" * 150 + "; }",
    "WIT153": "Job:Main() { " + "x = ; " * (SourceLimits().diagnostics + 10) + "}",
}
"""Wrong scripts that no page has room for."""


@pytest.mark.parametrize("code", list(CODES))
def test_every_code_has_wrong_and_right_example(code: str) -> None:
    _, wrong, right = explained()[code]
    if code in TOO_LARGE:
        assert code in {one.code for one in diagnostics(TOO_LARGE[code])}
        return
    if code == "WIT500":
        assert [meshwit.run(in_a_job(text)).state for text in (wrong, right)] == ["failed", "completed"]
        return
    if code == "WIT907":
        scripts = [compile_script(in_a_job(text), installed().offer) for text in (wrong, right)]
        assert [[one.code for one in list_fallbacks(script, "Main")] for script in scripts] == [[code], []]
        return
    assert [one.code for one in diagnostics(wrong if code == "WIT120" else in_a_job(wrong))] == [code]
    assert diagnostics(in_a_job(right)) == []


# --- what is counted or generated ----------------------------------------------------------------------------------


def test_language_limits_match_code() -> None:
    page = read_page("reference/language.md")
    text = page[page.index("## Limits") :]
    source, run = SourceLimits(), DEFAULT_LIMITS
    for row in (
        f"| length | {source.source_chars:,} characters |",
        f"| a string literal | {source.string_chars:,} characters |",
        f"| an array literal | {source.array_items:,} items |",
        f"| {source.integer_digits} digits · {source.decimal_chars} characters |",
        f"| nested blocks | {source.block_depth} |",
        f"| nested expressions | {source.expression_depth} |",
        f"| diagnostics reported | {source.diagnostics:,} |",
        f"| steps (statements, iterations) at the leader | {run.steps:,} |",
        f"| nested job calls | {run.job_depth} deep |",
        f"| concurrent branches of a parallel block | {run.branches} |",
        f"| items held in variables, counting {CHARACTERS_PER_ITEM} characters as one | {run.items_held:,} |",
        f"| traces kept in the outcome | {run.trace_texts:,}, with {run.trace_characters:,} characters |",
        f"| a `String` | {STRING_CHARS_MAX:,} characters |",
        f"| a formatted value | {TEXT_CHARS_MAX:,} characters, {NESTING_MAX} levels deep |",
        f"| a collection, range or array | {COLLECTION_ITEMS_MAX:,} items |",
    ):
        assert row in text


@pytest.mark.parametrize("generator", ["generate_activities", "generate_known_tools"])
def test_a_generated_page_is_up_to_date(generator: str) -> None:
    spec = importlib.util.spec_from_file_location(generator, ROOT / "docs" / f"{generator}.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    written = module.TARGET.read_text(encoding="utf-8")
    assert module.reference() == written, f"run: python docs/{generator}.py"


def test_readme_figures_match_benchmarks() -> None:
    shown = re.findall(r"^\| .* \| ([\d.]+) s with .* \| ([\d.]+) s \| ([\d.]+) s \|$", read_page("../README.md"), re.M)
    rows = [line.split(" | ") for line in read_page("benchmarks.md").splitlines() if line.count("|") == 8]
    measured = {row[0].removeprefix("| "): (row[1], row[4], row[5]) for row in rows if len(row) > 5}
    assert shown == [measured[name] for name in ("film", "ffmpeg", "build", "sed")]


def mesh_pages() -> str:
    names = "concepts/network.md", "reference/commands.md", "reference/capabilities.md"
    return " ".join(word for name in names for word in read_page(name).split())


def test_mesh_constants_match_code() -> None:
    page, gossip, links, directory = mesh_pages(), GossipConfig(), LinkSettings(), DirectorySettings()
    assert LIMITS[Channel.HANDSHAKE] == LIMITS[Channel.JOIN]
    for text in (
        f"at most {certificates.DEPTH_MAX} long",
        f"searches for {mesh_search.BROWSE_S:g} seconds",
        f"within {in_words(join_codes.CODE_LIFETIME_S / 60)} minutes",
        f"{in_words(join_codes.CODES_MAX)} open codes, and {in_words(join_codes.WRONG_MAX)} wrong attempts",
        f"port {address_book.DEFAULT_PORT}, or one of the next {address_book.PORTS_TRIED - 1}",
        f"up to {address_book.ADDRESSES_MAX} addresses each",
        f"more than {neighbour_selection.LINKS_MAX} other members",
        f"| frame | {PAYLOAD_BYTES_MAX >> 20} MiB; handshake and joining {LIMITS[Channel.JOIN] >> 10} KiB",
        f"gossip {LIMITS[Channel.GOSSIP] >> 10} KiB |",
        f"| time to authenticate | {links.handshake_s:g} s |",
        f"| {links.unproven_max} in total, {links.unproven_per_host_max} per address, {links.accepts_per_host_s:g} new",
        f"| join requests | {links.join_streams_max} at a time |",
        f"| {links.output_bytes_max >> 20} MiB; a link closes after {links.stalled_s:g} s",
        f"| unacknowledged data | {sockets.UNCONFIRMED_S} s, then",
        f"| TCP segment | {sockets.SEGMENT_BYTES:,} bytes",
        f"| connection attempt | {links.connect_s:g} s; addresses are tried {links.attempt_delay_s:g} s apart",
        f"| {links.redial_first_s:g} s, doubling up to {links.redial_longest_s:g} s |",
        f"| encrypted datagram | {DATAGRAM_BYTES_MAX:,} bytes |",
        f"| probe | every {gossip.probe_period_s} s, or {gossip.probe_period_large_s} s from {gossip.large} members",
        f"after {gossip.ping_timeout_s} s through {gossip.indirect} others",
        f"| {gossip.suspicion_min_s} to {gossip.suspicion_max_s} s times log10",
        f"| updates | every {gossip.gossip_period_s} s to {gossip.fanout} others",
        f"with one peer every {gossip.sync_period_s} s",
        f"at most {gossip.view_max} members",
        f"records over {gossip.push_bytes_max} bytes",
        f"for {in_words(gossip.dead_s / 3600)} hours, every {gossip.revive_period_s} s",
        f"a large change or {load_reports.REFRESH_S:g} s",
        f"on the {directory.k} peers whose ids are nearest",
        f"From {directory_advertiser.WIDE} members",
        f"sampled every {device_watch.LOOK_EVERY_S:g} seconds",
        f"after {work_permission.IDLE_AFTER_S / 60:g} minutes without input",
        f"| `single` | {scores.SINGLE_PER_S:g} units/s |",
        f"| `all` | {scores.ALL_PER_S:g} units/s |",
        f"| `memory` | {scores.MEMORY_GB_S:g} GB/s |",
        f"| `disk` | {scores.DISK_MB_S:g} MB/s |",
        f"| `gpu` | {scores.GPU_TFLOPS:g} TFLOPS |",
    ):
        assert text in page, text


def in_words(number: float) -> str:
    return {3: "three", 6: "six", 8: "eight", 10: "ten"}[int(number)]


def test_mesh_page_lists_commands_and_options() -> None:
    page = read_page("reference/commands.md")
    table = page[page.index("## Devices") :]
    said_once = {"--json", "--on", "--home", "--help"}
    assert said_once - {"--help"} <= set(re.findall(r"--[a-z]+", page))
    for name in (
        "up",
        "down",
        "peers",
        "peer",
        "invite",
        "approve",
        "mine",
        "expel",
        "leave",
        "forget",
        "bench",
        "doctor",
    ):
        assert f"`meshwit {name}" in table
        shown = table[table.index(f"`meshwit {name}") :]
        for parameter in load_command(name).params:
            options = [one for one in (*parameter.opts, *parameter.secondary_opts) if one.startswith("--")]
            for option in () if getattr(parameter, "hidden", False) else options:
                assert option in said_once or re.search(rf"`{option}[ `]", shown), f"meshwit {name} {option}"
    for name in ("install", *(one for one in load_command("service").commands if one != "install")):
        assert re.search(rf"`(meshwit service )?{name}`", table), name


def test_every_command_is_in_the_reference() -> None:
    page = read_page("reference/commands.md")
    for name in COMMANDS:
        assert name == "version" or f"meshwit {name}" in page, name


def test_mesh_page_shows_join_prompt() -> None:
    page = read_page("guides/devices.md")
    assert f"\nfound {format_meshes(['anna@den'])}\n" in page
    for line in approval_lines("almond oracle", "anna@den"):
        assert f"{line}\n" in page, line


def test_documented_simulations_exist() -> None:
    manual = "".join(page.read_text("utf-8") for page in PAGES)
    commands = re.findall(r"python -m simulations((?: [a-z][\w-]*)+)", manual)
    assert commands
    assert {name for names in commands for name in names.split()} <= SCENARIOS.keys()


def test_page_links_resolve() -> None:
    for page in PAGES:
        for target in re.findall(r"\]\((?!https?:|#)([^)#]+)(?:#[^)]*)?\)", page.read_text(encoding="utf-8")):
            assert (page.parent / target).exists(), f"{page.name}: {target}"


def test_anchor_links_resolve() -> None:
    for page in PAGES:
        for target, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#([^)]+)\)", page.read_text(encoding="utf-8")):
            aim = page.parent / target if target else page
            headings = re.findall(r"^#+ (.+)$", aim.read_text(encoding="utf-8"), re.MULTILINE)
            slugs = {re.sub(r"[^\w\- ]", "", each.lower()).replace(" ", "-") for each in headings}
            assert anchor in slugs, f"{page.name}: {target}#{anchor}"


def test_files_that_pages_name_exist() -> None:
    for page in PAGES:
        for name in re.findall(
            r"`((?:meshwit|tests|examples|benchmarks|simulations|docs)/[\w/.-]+)`", page.read_text("utf-8")
        ):
            assert (ROOT / name).exists(), f"{page.name}: {name}"


def test_architecture_paths_exist() -> None:
    page = (ROOT / "docs" / "architecture.md").read_text(encoding="utf-8")
    paths = re.findall(r"`([a-z_]+(?:/[a-z_]+)*(?:/|\.py)|[a-z_]+(?:/[a-z_]+)+)`", page)
    assert len(paths) > 40
    assert not [path for path in paths if not (ROOT / "meshwit" / path).exists() and not (ROOT / path).exists()]


def test_the_index_lists_every_page() -> None:
    index = ROOT / "docs" / "index.md"
    listed = {
        (index.parent / path).resolve() for path in re.findall(r"<(.+)>", format_navigation(read_page("index.md")))
    }
    assert [page for page in PAGES if page != index and page.resolve() not in listed] == []


def test_commands_that_are_not_run_have_valid_options() -> None:
    """Most of these need other people, a browser or Blender, so they are only parsed."""
    for block in blocks():
        if block.language == "console" and {"run", "mesh"}.isdisjoint(block.words):
            for line, _ in commands(block.text):
                if "meshwit" not in (words := shlex.split(line)):
                    continue
                name, *arguments = words[words.index("meshwit") + 1 :]
                load_command(name).make_context(name, arguments)


def test_inline_commands_have_valid_options() -> None:
    for page in PAGES:
        for name, rest in re.findall(r"`meshwit ([a-z]+)((?: [^`]*)?)`", page.read_text("utf-8")):
            assert name in COMMANDS, f"{page.name}: {name}"
            command, words = load_command(name), rest.partition(" -- ")[0].split()
            if isinstance(command, click.Group) and words:
                command = command.commands.get(words[0], command)
            known = {option for parameter in command.params for option in (*parameter.opts, *parameter.secondary_opts)}
            assert {word for word in words if word.startswith("--")} <= known | {"--help"}, f"{page.name}: {name}{rest}"
