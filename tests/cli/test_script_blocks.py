"""What meshwit does with the arguments that PowerShell makes of unquoted braces."""

import pytest

from meshwit.cli.script_blocks import has_script_block
from tests.accounts import PATH
from tests.cli.cli_process import environment
from tests.examples.terminals import Terminal

pytestmark = pytest.mark.processes

FORMATS = "-inputFormat xml -outputFormat text"
GET_DATE = "RwBlAHQALQBEAGEAdABlAA=="


@pytest.fixture(scope="module")
def powershell(tmp_path_factory):
    folder = tmp_path_factory.mktemp("powershell")
    with Terminal("pwsh", folder, environment() | {"PATH": PATH, "HOME": str(folder)}) as terminal:
        yield terminal


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("meshwit each echo {} ::: a", 255),
        ("meshwit each --grid n=1,2 echo {n}", 255),
        ("meshwit each gcc {} -o x ::: a.c", 255),
        ("meshwit each --tagstring {} echo ::: a", 255),
        ("meshwit each ffmpeg -i {} out.mp4 ::: a.mov", 255),
        ("$lines = meshwit each gzip -c {} ::: a", 255),
        ("meshwit each pwsh -File convert.ps1 {}", 255),
        ("meshwit exec awk {print} a.txt", 255),
        ("meshwit run a.wit --shot {}", 2),
    ],
)
def test_unquoted_braces_are_explained(powershell, line, code):
    result = powershell.run(line)
    assert result.code == code, result.output
    assert "script block" in result.output and '"{.}.mp4"' in result.output


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("line", "command"),
    [
        (f'pwsh -encodedCommand {GET_DATE} "{{}}" ::: a', f"pwsh -encodedCommand {GET_DATE} a"),
        ('cp "{}" "{.}.bak" ::: a.txt', "cp a.txt a.bak"),
    ],
)
def test_quoted_braces_are_replaced(powershell, line, command):
    assert powershell.run(f"meshwit each --dry-run {line}") == (0, f"{command}\n")


@pytest.mark.parametrize(
    "line",
    [
        "",
        f"pwsh -encodedCommand {GET_DATE} ::: a",
        f"pwsh -encodedCommand {GET_DATE} {FORMATS} ::: a",
        f"pwsh -encodedCommand {GET_DATE} {FORMATS}",
        rf"C:\Windows\PowerShell.exe -NoProfile -encodedCommand {GET_DATE} {FORMATS}",
        f"convert {FORMATS}",
        f"convert {FORMATS} {{}} ::: a",
        "grep -e ::: -encodedCommand -inputFormat",
    ],
)
def test_intended_options_are_accepted(line):
    assert not has_script_block(line.split())
