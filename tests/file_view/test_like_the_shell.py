"""Commands that a view cannot simply record give the result of a loop in the shell."""

import pytest

from tests.file_view.user_hosts import desk_of
from tests.workspace.generated_jobs import describe

pytestmark = pytest.mark.processes

POLL = "for n in 1 2 3 4 5 6 7 8 9; do [ -e a.won ]; sleep 0.3; done"
EITHER_WINS = "if [ ! -e a.won -a -e b.won ]; then mv b.won a.won; fi"
COUNT = "n=$(cat ../.cache/n || echo 0); sleep 1; echo $((n + 1)) > ../.cache/n"
CASES = {
    "a link becomes a folder": ("mkdir real; echo x > real/x; ln -s real l", ["rm l; cp -r real l"]),
    "and takes its files": ("mkdir real; echo x > real/x; ln -s real l", ["cp -rL l t; rm l real/*; mv t l"]),
    "a folder becomes a link": ("mkdir d; echo x > d/x", ["mv d e; ln -s e d; echo y > d/y"]),
    "a move that fails": (
        "mkdir -p d/sub; echo old > d/a; mkfifo d/sub/p",
        ["mv d e; mv e d", "echo new > d/a; rm d/sub/p"],
    ),
    "special modes": ("mkdir -m 2775 s", ["mv s s2; mkdir s2/inner", "mkdir -m 1777 tmp"]),
    "a sparse file": (":", ["truncate -s 100M image", "du -k image"]),
    "an old date": ("echo a > log", ["echo x >> log; touch -d @1700000000 log"]),
    "the time after an append": (
        "echo a | tee f g > h; touch -d @1700000000 f g h",
        [
            "echo b >> g; mv g moved; cp -p moved copy",
            "echo b >> f; [ f -nt h ]; echo $?; sleep 0.1; touch h; sleep 0.1; echo c >> f; [ f -nt h ]; echo $?",
        ],
    ),
    "hard links": ("echo a > f; ln f g", ["echo b >> f; cat g", "chmod 600 f; stat -c %a g"]),
    "a counter in a cache": (
        "mkdir ../.cache",
        [COUNT] * 2,
    ),
    "a late look": (":", ["sleep 1; [ -e b.won ] || touch a.won", f"[ -e a.won ] || touch b.won; {POLL}"]),
}


@pytest.fixture(scope="module")
def desk():
    with desk_of(1, has_peers=False) as made:
        yield made


@pytest.mark.sample(2)
@pytest.mark.parametrize("name", CASES)
def test_a_command_equals_the_loop(desk, name):
    setup, commands = CASES[name]
    results = []
    for runner in ("sh -s", f"each --here -k {'' if 'sleep' in commands[0] else '-j1'}"):
        shell = desk.shell(f"{name} {runner[:2]}/work")
        (shell.folder.parent / "commands").write_text("".join(f"{command}\n" for command in commands))
        desk.give()
        output = shell(f"{setup}; {runner} < ../commands && {EITHER_WINS}").stdout
        results.append((output, describe(shell.folder.parent)))
    assert results[1] == results[0]
