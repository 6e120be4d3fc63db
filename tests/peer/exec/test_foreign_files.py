"""The watch over files, in a process of its own: it cannot be removed again."""

import os
import subprocess
import sys

WATCHED = """
import sys
from pathlib import Path
from meshwit.peer.exec.foreign_files import ForeignFileError, ForeignFiles

folder = Path(sys.argv[1])
exists = ForeignFiles(folder / "work", [], folder / "modules").checked(Path.exists)
assert not exists(folder / "temporary.txt")
try:
    exists(Path.home() / "tariff.txt")
except ForeignFileError as error:
    print(error)
"""


def test_a_home_within_a_folder_of_the_system_holds_files_of_its_own_device(tmp_path):
    (tmp_path / "work").mkdir()
    home = str(tmp_path / "home")
    variables = os.environ | {"HOME": home, "USERPROFILE": home, "TMPDIR": str(tmp_path)}
    said = subprocess.check_output([sys.executable, "-c", WATCHED, str(tmp_path)], env=variables, text=True)
    assert said.startswith(f"uses the file {home}")
