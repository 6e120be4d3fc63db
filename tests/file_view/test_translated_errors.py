"""The errors that cause a repeat are recognized in other languages, as real programs print them."""

import os

import pytest

from meshwit.programs.error_messages import find_refusal
from meshwit.programs.missing_programs import find_reported
from meshwit.programs.write_fence import find_denied_path
from tests.file_view.user_hosts import desk_of
from tests.portability import require_programs

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(
        not os.path.exists("/usr/share/locale/de/LC_MESSAGES/libc.mo"), reason="libc-l10n is not installed"
    ),
]


@pytest.fixture(scope="module")
def german():
    """Yield a shell with a German locale, in which `LANGUAGE` selects any other language."""
    require_programs("localedef", "chattr")
    with desk_of(1, has_peers=False) as desk:
        shell = desk.shell("work")
        shell("localedef -i de_DE -f UTF-8 ~/de_DE.UTF-8")
        yield lambda line, code=0: shell(f"export LOCPATH=~ LC_ALL=de_DE.UTF-8 2> /dev/null; {line}", code)


@pytest.mark.parametrize("language", ["de", "fr", "ja", "ru", "zh_CN"])
def test_messages_of_real_programs(german, language):
    def provoke(line):
        errors = german(f"LANGUAGE={language} bash -c '{line}' 2>&1", None).stdout
        assert errors != german(f"LC_ALL=C bash -c '{line}' 2>&1", None).stdout
        return errors.encode()

    assert find_refusal(provoke("touch mine; chown 0 mine"))
    assert not find_refusal(provoke("cat absent"))
    assert find_denied_path(provoke("mkdir -pm 500 shut; echo > $PWD/shut/out")).endswith(b"/work/shut/out")
    assert find_reported(provoke("PATH=/absent; sort"), None) == ["sort"]


def test_a_refused_run_is_repeated_without_a_view(german):
    expected = german("touch a; lsattr a | wc -l").stdout
    assert german("each 'lsattr {} > flags' ::: a && wc -l < flags").stdout == expected
