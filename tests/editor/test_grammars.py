"""The colours of editors: each token of all scripts here has the scope of its kind, in VS Code and in Vim."""

import importlib.util
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from meshwit.lang.syntax.lexer import CONSTANT, END, NAME, NUMBER, STRING, tokenize
from meshwit.lang.syntax.parser import DEFAULT_LIMITS

pytestmark = pytest.mark.processes

ROOT = Path(__file__).parents[2]
VSCODE = ROOT / "editors" / "vscode"
SCRIPTS = sorted([*ROOT.glob("examples/*.wit"), *ROOT.glob("tests/lang/book/*.wit")])
TEXTS = [path.read_text(encoding="utf-8") for path in SCRIPTS]

_NAMES = ("variable", "entity.name", "support", "storage", "keyword.control", "keyword.operator.word")
_SCOPES = {NAME: _NAMES, NUMBER: "constant.numeric", STRING: "string", CONSTANT: "constant.language"}
_GROUPS = {
    NAME: ("witVariable", "witFunction", "witType", "witStatement", "witControl"),
    NUMBER: "witNumber",
    STRING: "witString",
    CONSTANT: "witConstant",
}


def generator():
    spec = importlib.util.spec_from_file_location("generate_grammars", ROOT / "editors" / "generate.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def starts(text):
    """Line, column and kind of each token and comment, but for lines that the lexer could not read."""
    tokens = tokenize(text, DEFAULT_LIMITS)
    lines = {text.count("\n", 0, fault.span[0]) for fault in tokens.diagnostics}
    found = [*zip(tokens.starts, tokens.kinds, strict=True), *((start, "comment") for start, _ in tokens.comments)]
    for start, kind in sorted(found):
        line = text.count("\n", 0, start)
        if kind != END and line not in lines:
            yield line, start - text.rfind("\n", 0, start) - 1, kind


def wanted(kind, table, comment, operator, stop):
    if kind == "comment":
        return comment
    return table.get(kind) or (stop if kind in generator_module.BRACKETS_AND_STOPS else operator)


generator_module = generator()


def test_the_grammars_are_up_to_date_with_the_lexer():
    for file, text in generator_module.grammars().items():
        assert file.read_text(encoding="utf-8") == text, "run: python editors/generate.py"


@pytest.mark.skipif(not (VSCODE / "node_modules").exists(), reason="needs `npm ci` in editors/vscode")
@pytest.mark.skipif(not shutil.which("node"), reason="needs node")
def test_vs_code_token_scopes():
    answer = subprocess.run(
        ["node", Path(__file__).with_name("scopes.js")], input=json.dumps(TEXTS), capture_output=True, text=True
    )
    assert answer.returncode == 0, answer.stderr
    wrong = []
    for path, text, lines in zip(SCRIPTS, TEXTS, json.loads(answer.stdout), strict=True):
        for line, column, kind in starts(text):
            units = len(text.split("\n")[line][:column].encode("utf-16-le")) // 2
            scope = next(scope for start, scope in reversed(lines[line]) if start <= units)
            if not scope.startswith(wanted(kind, _SCOPES, "comment", "keyword.operator", "punctuation")):
                wrong.append(f"{path.name}:{line + 1}:{column + 1}: {kind} is {scope}")
    assert wrong == []


@pytest.mark.skipif(not shutil.which("vim"), reason="needs Vim")
def test_vim_token_groups(tmp_path):
    places = []
    for path, text in zip(SCRIPTS, TEXTS, strict=True):
        for line, column, kind in starts(text):
            places.append((str(path), line + 1, len(text.split("\n")[line][:column].encode()) + 1, kind))
    (tmp_path / "places.json").write_text(json.dumps(places), encoding="utf-8")
    (tmp_path / "ask.vim").write_text(
        f"""
        set encoding=utf-8 nomore
        set runtimepath^={ROOT}/editors/vim
        filetype plugin on
        syntax on
        let groups = []
        let file = ''
        for place in json_decode(readfile('{tmp_path}/places.json')[0])
            if place[0] != file
                let file = place[0]
                execute 'edit' fnameescape(file)
            endif
            call add(groups, synIDattr(synID(place[1], place[2], 1), 'name'))
        endfor
        call writefile([json_encode(groups), &filetype], '{tmp_path}/groups.json')
        quitall!
        """.replace("\n        ", "\n"),
        encoding="utf-8",
    )
    subprocess.run(["vim", "-u", "NONE", "-i", "NONE", "-n", "-es", "-S", tmp_path / "ask.vim"], check=True)
    groups, filetype = (tmp_path / "groups.json").read_text(encoding="utf-8").splitlines()
    assert filetype == "meshwit"
    wrong = [
        f"{Path(path).name}:{line}:{column}: {kind} is {group}"
        for (path, line, column, kind), group in zip(places, json.loads(groups), strict=True)
        if not group or group not in wanted(kind, _GROUPS, "witComment", "witOperator", "witPunctuation")
    ]
    assert wrong == []
