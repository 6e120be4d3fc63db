"""The files that Blender or a command runs with its own Python, as `per-file-target-version` lists them.

ruff checks their syntax, but not their annotations, which Pythons before 3.14 evaluate at once, nor their imports.
"""

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent


def list_files() -> Iterator[tuple[str, int]]:
    """Each file with the minor version of its oldest Python."""
    targets = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["ruff"]["per-file-target-version"]
    for pattern, target in targets.items():
        start, choices, end = re.fullmatch(r"([^{]*)\{?([^}]*)}?(.*)", pattern).groups()
        for choice in choices.split(","):
            files = [each for each in ROOT.glob(start + choice + end) if each.suffix == ".py"]
            assert files, f"nothing matches {start}{choice}{end}"
            yield from ((each.relative_to(ROOT).as_posix(), int(target.removeprefix("py3"))) for each in sorted(files))


OLDEST = dict(list_files())


@pytest.mark.parametrize("file", OLDEST)
def test_file_suits_its_oldest_python(file):
    nodes = list(ast.walk(ast.parse((ROOT / file).read_bytes(), file, feature_version=(3, OLDEST[file]))))
    imported = {each.module for each in nodes if isinstance(each, ast.ImportFrom) and not each.level}
    imported |= {name.name for each in nodes if isinstance(each, ast.Import) for name in each.names}
    own = [name.replace(".", "/") + ".py" for name in imported if name.startswith(("meshwit.", "tests."))]
    assert [each for each in own if OLDEST.get(each, 99) > OLDEST[file]] == []
    if any(getattr(each, "annotation", None) or getattr(each, "returns", None) for each in nodes):
        assert "__future__" in imported
