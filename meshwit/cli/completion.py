"""Shell completion: `meshwit --install-completion`.

bash, zsh and fish use click's scripts. Click has none for PowerShell.
"""

import os
import subprocess
from pathlib import Path
from typing import Final

import click
import psutil
from click.shell_completion import CompletionItem, ShellComplete, get_completion_class, split_arg_string

from meshwit.client.errors import CommandError

VARIABLE: Final = "_MESHWIT_COMPLETE"
SHELLS: Final = ("bash", "zsh", "fish", "pwsh", "powershell")
POWERSHELL: Final = """\
# completion of meshwit
Register-ArgumentCompleter -Native -CommandName meshwit -ScriptBlock {
    param($word, $line, $position)
    $env:_MESHWIT_COMPLETE = "complete_powershell"
    $env:_TYPER_COMPLETE_ARGS = "$line"
    $env:_TYPER_COMPLETE_WORD_TO_COMPLETE = $word
    try {
        meshwit | ForEach-Object {
            $value, $summary = $_ -split ":::", 2
            [System.Management.Automation.CompletionResult]::new($value, $value, "ParameterValue", "$summary ")
        }
    } finally {
        Remove-Item Env:_MESHWIT_COMPLETE, Env:_TYPER_COMPLETE_ARGS, Env:_TYPER_COMPLETE_WORD_TO_COMPLETE
    }
}
"""
"""Users' profiles hold copies of it, so the names of its variables must stay."""


def detect_shell() -> str:
    """The shell from which this process was started. Raises CommandError."""
    try:
        programs = [process.name() for process in psutil.Process().parents()]
    except psutil.Error:  # Android denies it
        programs = [os.path.basename(os.environ.get("SHELL", ""))]
    for program in programs:
        name = program.lower().removesuffix(".exe").lstrip("-")
        if name in SHELLS:
            return name
    raise CommandError("completion does not support this shell", f"supported shells: {', '.join(SHELLS)}")


def script(command: click.Command, shell: str) -> str:
    """The shell's completion script for `meshwit`."""
    known = get_completion_class(shell)
    return POWERSHELL if known is None else known(command, {}, "meshwit", VARIABLE).source()


def install(command: click.Command) -> str:
    """Install `meshwit` completion for new shells and return the file. Raises CommandError."""
    shell = detect_shell()
    text = script(command, shell)
    home = Path.home()
    try:
        if shell == "bash":
            path = _write(home / ".bash_completions" / "meshwit.sh", text)
            _add_line(home / ".bashrc", f"source '{path}'")
        elif shell == "zsh":
            path = _write(home / ".zfunc" / "_meshwit", text)
            _add_line(home / ".zshrc", "fpath+=~/.zfunc; autoload -Uz compinit; compinit")
        elif shell == "fish":
            path = _write(home / ".config" / "fish" / "completions" / "meshwit.fish", text)
        else:
            asked = subprocess.run([shell, "-NoProfile", "-Command", "$PROFILE"], capture_output=True, check=True)
            path = Path(os.fsdecode(asked.stdout).strip())
            _add_line(path, text)
    except (OSError, subprocess.CalledProcessError) as error:
        raise CommandError(f"completion was not installed: {error}") from None
    return str(path)


def _write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    return path


def _add_line(path: Path, line: str) -> None:
    """Append the line to a file of the user, unless it is there."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a+", encoding="utf-8", errors="surrogateescape") as file:
        file.seek(0)
        present = file.read()
        if line not in present:
            file.write(f"{'' if present.endswith(chr(10)) or not present else chr(10)}{line}\n")


def complete_powershell(command: click.Command) -> str:
    """The completions that the script `POWERSHELL` asks for, one on each line with its summary."""
    line = os.environ.get("_TYPER_COMPLETE_ARGS", "")
    before = split_arg_string(line)[1:]
    word = before.pop() if before and not line.endswith(" ") else ""
    found = ShellComplete(command, {}, "meshwit", VARIABLE).get_completions(before, word)
    return "\n".join(map(_format_line, found))


def _format_line(item: CompletionItem) -> str:
    summary = " ".join((item.help or "").split())
    return f"{item.value}:::{summary or ' '}"
