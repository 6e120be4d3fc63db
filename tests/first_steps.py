"""A new user's first steps, against the meshwit that is installed beside this Python: `python -P tests/first_steps.py`.

It needs the extra `render` and no test tool, so a dependency or a file that the wheel lacks makes it fail.
"""

import json
import os
import platform
import re
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

README = Path(__file__).parents[1] / "README.md"
MESHWIT = str(Path(sysconfig.get_path("scripts")) / "meshwit")
CALLS = """
import meshwit

outcome = meshwit.run("Job:Main(Int:n) { Return(Int.Range(0, n).Count); }", 1000)
print(outcome.returned, list(meshwit.map(lambda x: x * x, range(4))))
"""
CONVERT = """
Job:Main()
{
    VideoInfo:info = Video.Probe(Video.Convert(Video.Open("film.mp4"), width: 48));
    Return(info.Width, info.Frames);
}
"""


def check(folder: Path) -> None:
    variables = {"MESHWIT_HOME": str(folder / "home"), "XDG_CACHE_HOME": str(folder / "cache"), "MESHWIT_BLENDER": ""}

    def run(*command: str) -> str:
        done = subprocess.run(
            command, cwd=folder, env=os.environ | variables, capture_output=True, encoding="utf-8", timeout=300
        )
        assert done.returncode == 0 and "Warning" not in done.stderr, f"{command}:\n{done.stdout}{done.stderr}"
        return done.stdout

    run(MESHWIT, "examples", "film")
    run(MESHWIT, "run", "film.wit", "--frames", "4", "--width", "96", "--height", "54", "--samples", "2")
    (folder / "convert.wit").write_text(CONVERT)
    assert json.loads(run(MESHWIT, "run", "convert.wit", "--json"))["returned"] == [48, 4]

    run(MESHWIT, "examples", "words")
    (folder / "a.txt").write_text("one two two")
    assert json.loads(run(MESHWIT, "run", "words.wit", "--json"))["trace"] == ["two: 2", "one: 1"]

    blocks = re.findall(r"^```python\n(.*?)^```", README.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    (folder / "readme.py").write_text("\n".join(blocks), encoding="utf-8")
    assert run(sys.executable, "readme.py") == f"{list(range(0, 20, 2))}\n"
    (folder / "calls.py").write_text(CALLS, encoding="utf-8")
    assert run(sys.executable, "calls.py") == "[1000] [0, 1, 4, 9]\n"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        check(Path(temporary))
    print(f"first steps pass on Python {platform.python_version()}")
