"""Which of a caller's variables a task gets on another device."""

import os
import shutil
import subprocess

import pytest

from meshwit.model.job_variables import adopt_variables, folder_variables
from meshwit.programs.messages import RunRequest
from meshwit.programs.run_host import RunHost, check_device
from meshwit.programs.run_variables import adapt_variables
from tests.accounts import COPIES
from tests.gates import serve_gates
from tests.netlab import require_netlab
from tests.portability import needs_linux
from tests.programs.hosts import Shell, own_devices

pytestmark = pytest.mark.processes

MISSING_LOCALE = {b"LANG": b"tlh_QO.UTF-8"}


@pytest.mark.parametrize(
    "value",
    ["/Users/anna/hf", "C:\\jdk", "d:/models", "\\\\nas\\share\\ca.pem", "/home/nobody-here/a:/usr", "lib;C:\\lib"],
)
def test_missing_path_is_dropped_only_for_tools(value):
    for name in ("HF_HOME", "JAVA_HOME", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "LD_LIBRARY_PATH", "XDG_CACHE_HOME"):
        assert adopt_variables({"A": "1"}, {name: value}) == ({"A": "1"}, {name: value})
    for name in ("REF", "DATA_HOME", "MODEL_PATH", "APP_CACHE_DIR"):
        assert adopt_variables({}, {name: value}) == ({name: value}, {})
    assert adopt_variables({"PLACE": "own"}, {"PLACE": value}) == ({"PLACE": "own"}, {"PLACE": value})


@pytest.mark.parametrize("value", ["/api/v1", "https://host/usr/x", "nas:/home/anna", "s3://b/c", "/", "", "a/b"])
def test_other_values_arrive(value):
    assert adopt_variables({"PLACE": "own"}, {"PLACE": value}) == ({"PLACE": value}, {})


def test_a_path_that_exists_here_arrives(tmp_path):
    given = {"DATA": str(tmp_path), "CC": f"{tmp_path} -m32"}
    assert adopt_variables({}, given) == (given, {})


def test_only_windows_keeps_its_description():
    windows = {"OS": "Windows_NT", "PATHEXT": ".EXE", "NUMBER_OF_PROCESSORS": "64", "USERNAME": "anna", "SEED": "7"}
    assert adopt_variables({}, windows) == ({"SEED": "7"}, {})
    assert adopt_variables({}, {"OS": "bsd", "USERNAME": "db"}).variables == {"OS": "bsd", "USERNAME": "db"}


def test_paths_in_the_folder_are_found(tmp_path):
    (folder := tmp_path / "work").mkdir()
    (folder / "src").mkdir()
    variables = {
        "PYTHONPATH": os.pathsep.join([str(folder / "src"), str(tmp_path)]),
        "CLASSPATH": "src",
        "OUT": str(folder / "new" / "out.txt"),
        "MODE": "src",
        "OTHER": str(tmp_path / "workshop"),
        "VIRTUAL_ENV": str(folder / ".venv"),
    }
    expected = {"PYTHONPATH": ["src", str(tmp_path)], "CLASSPATH": ["src"], "OUT": ["new/out.txt"]}
    assert folder_variables(variables, folder) == expected


def test_a_run_gets_paths_only_at_home_or_on_request(tmp_path):
    host = RunHost("far", None, tmp_path, False, {"HF_HOME": "/Users/anna/hf", "JDK": "C:\\jdk"})
    request = RunRequest(b"true", variables={b"JDK": b"C:\\jdk"})
    variables, dropped, _ = adapt_variables(request, host)
    assert variables.get("HF_HOME") == os.environ.get("HF_HOME")
    assert (variables["JDK"], dropped) == ("C:\\jdk", {"HF_HOME": "/Users/anna/hf"})
    assert adapt_variables(request, host._replace(is_home=True)).variables["HF_HOME"] == "/Users/anna/hf"


@needs_linux("glibc's locales")
@pytest.mark.parametrize("name", [b"LANG", b"LC_ALL", b"LC_CTYPE"])
def test_a_missing_locale_still_counts_characters(tmp_path, name):
    request, host = RunRequest(b"wc -m", variables={name: b"tlh_QO.UTF-8"}), RunHost("far", None, tmp_path, False, {})
    check_device(request, host, None)
    variables, _, missing = adapt_variables(request, host)
    assert subprocess.check_output(["wc", "-m"], input="é\n".encode(), env=variables) == b"2\n"
    assert missing == ["tlh_QO.UTF-8"]


@needs_linux("glibc's locales")
@pytest.mark.parametrize(
    ("command", "variables"),
    [(b"cut -f1 a | sort", MISSING_LOCALE), (b"cat *.txt", MISSING_LOCALE), (b"wc -m", {b"LANG": b"tlh_QO.KOI8-R"})],
)
def test_command_needing_missing_locale_is_refused(tmp_path, command, variables):
    host = RunHost("far", None, tmp_path, False, {})
    check_device(RunRequest(command, variables={b"LANG": b"C.UTF-8"}), host, None)
    with pytest.raises(ValueError, match="tlh_QO"):
        check_device(RunRequest(command, variables=variables), host, None)


@pytest.mark.long
def test_variables_and_locales_apply_remotely(tmp_path):
    require_netlab()
    with own_devices(2, tmp_path, "--slots", "2", variables=COPIES) as made, serve_gates(made) as gates:
        shell = Shell(tmp_path / "work" / "job", made[0], "meshwit each --requires 'not home'")
        shell("mkdir src; echo 'rate = 7' >src/model.py; echo 9 >src/seed; echo é >word")
        code = "import os, model; print(model.rate, open(os.environ['SEED']).read().strip(), os.environ['CONF'])"
        (shell.folder / "main.py").write_text(code + "; print(os.environ.get('HF_HOME'))")
        exports = "export SEED=$PWD/src/seed CONF=./src/seed HF_HOME=/Users/anna/hf"
        for search_path in ("$PWD/src", "src"):
            done = shell(f"{exports} PYTHONPATH={search_path}:$PYTHONPATH; each python -B main.py ::: 1")
            assert done.stdout == f"7 9 ./src/seed\n{os.environ.get('HF_HOME')}\n", done.stderr
        (shell.folder / "ref.py").write_text("import os; print(os.listdir(os.environ.get('REF', 'src')))")
        shell("mkdir ../ref; touch ../ref/genome")
        anywhere = "export REF=$(realpath ../ref); meshwit each 'sleep 0.3; python ref.py; : {}' ::: 1 2 3 4 5 6 7 8"
        assert shell(anywhere).stdout == "['genome']\n" * 8
        (shell.folder / "indirect.py").write_text("import ref")
        indirect = anywhere.replace("python ref.py;", f"{gates.add(shell)} python -B indirect.py &&")
        assert shell(indirect).stdout == "['genome']\n" * 8
        count = "export LC_ALL=tlh_QO.UTF-8; env wc -m <word; each 'wc -m <{}' ::: word"
        assert shell(count).stdout == "3\n3\n"
        shutil.copytree("/usr/lib/locale/C.utf8", tmp_path / "work" / "tlh_QO.UTF-8")  # only the caller sees it
        done = shell(f"export LOCPATH={tmp_path}/work; {count}")
        assert done.stdout == "2\n2\n" and "lacks the locale tlh_QO.UTF-8" in done.stderr
