"""`meshwit examples`: list the example scripts that ship with meshwit, or copy one into a folder."""

import json
import shutil
import sys
from pathlib import Path
from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.output.terminal import is_terminal, sanitize
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.atomic_write import write_whole

app = CommandLine()


@app.command()
def examples(
    name: Annotated[str, Argument(metavar="NAME", help="The example to copy. Without it, all are listed.")] = "",
    out: Annotated[Path, Option(metavar="FOLDER", help="Folder for the copy.")] = Path(),
    as_json: AsJson = False,
) -> None:
    """List the example scripts, or copy one to run and edit it."""
    scripts = _find_scripts()
    if not name:
        _print_list({each: _read_summary(path) for each, path in scripts.items()}, as_json)
        return
    with report_errors(as_json):
        source = scripts.get(name.lower().removesuffix(".wit"))
        if source is None:
            raise CommandError(f"there is no example `{sanitize(name)}`", f"choose one of: {', '.join(scripts)}")
        target = _copy(source, out)
    if as_json:
        print(json.dumps({"file": str(target)}))
    else:
        print(target, flush=True)
        print(f"next{'' if out == Path() else ', in that folder'}: meshwit run {target.name}", file=sys.stderr)


def _find_scripts() -> dict[str, Path]:
    """The scripts by name. A wheel has them inside the package, a checkout beside it."""
    package = Path(__file__).parents[2]
    folder = package / "examples" if (package / "examples").is_dir() else package.parent / "examples"
    return {path.stem: path for path in sorted(folder.glob("*.wit"))}


def _read_summary(script: Path) -> str:
    return script.read_text(encoding="utf-8").partition("\n")[0].strip("~ ")


def _print_list(summaries: dict[str, str], as_json: bool) -> None:
    if as_json:
        print(json.dumps({"examples": [{"name": name, "summary": summary} for name, summary in summaries.items()]}))
        return
    width = shutil.get_terminal_size().columns if is_terminal(sys.stdout) else None
    print("\n".join(format_table(("name", "summary"), list(summaries.items()), width=width)), flush=True)
    print("to copy one into this folder: meshwit examples NAME", file=sys.stderr)


def _copy(source: Path, folder: Path) -> Path:
    """Copy a script, with the commands in its comments adapted to the new place. Never replaces a different file."""
    target = folder / source.name
    content = source.read_bytes().replace(f"examples/{source.name}".encode(), source.name.encode())
    try:
        if not target.exists():
            folder.mkdir(parents=True, exist_ok=True)
            write_whole(target, [content])
        elif target.read_bytes() != content:
            raise CommandError(f"{target} exists and differs from the example", "rename it, or choose another --out")
    except OSError as error:
        raise CommandError(f"cannot write {target}: {error.strerror}", code=ExitCode.FAILED) from None
    return target
