"""Runs many cases as one job with `--cache`, each in a folder of its own, and compares them with a shell."""

import json
import os
import shlex
import stat
import sys

SETUP = r"""
mkdir -p d/sub bin early lib; printf 'b\na\n' > in; echo other > other; echo 1 > d/1.txt; echo 2 > d/sub/2.txt
ln -s in link; ln -s d folder
printf '#!/bin/sh\n. lib/words.sh; echo tool 100 $WORD "$COLOUR"; cat "$@"\n' > bin/tool; chmod +x bin/tool
echo WORD=100 > lib/words.sh; echo 'WORD = 100' > words.py
cat > main.py <<'END'
import os, words
try: import extra
except ImportError: extra = None
open("out", "w").write(f"100 {words.WORD} {bool(extra)} {os.environ.get('COLOUR')} {open('in').read()}")
END
mkdir -p lib/python3/site-packages; echo 'import os; print(os.fstat(0).st_mtime)' > lib/python3/site-packages/ages.py
cp ~/built/libword1.so lib/libword.so
touch -d @1600000000 in other words.py d/1.txt d/sub/2.txt d/sub d
"""
BUILD = r"""
mkdir -p ~/built; cd ~/built; [ -e age ] && exit
for n in 1 2; do echo "int word(void) { return $n; }" | gcc -xc -shared -fPIC -o libword$n.so -; done
cp libword1.so libword.so
gcc -xc -o native - -L. -lword <<'END'
#include <stdio.h>
int word(void);
int main(void) { FILE *f = fopen("in", "r"); printf("%d %d\n", word(), f ? fgetc(f) : 0); }
END
gcc -xc -o age - <<'END'
#include <stdio.h>
#include <sys/stat.h>
int main(void) { struct stat s; fstat(0, &s); printf("%ld\n", (long) s.st_mtime); }
END
"""
PYTHON = f"{shlex.quote(os.path.realpath(sys.executable))} -S"
NATIVE = "LD_LIBRARY_PATH=lib ~/built/native"


def describe_files(folder):
    """Contents, modes, links, and the times that are not those of the test itself."""
    found = {}
    for path in folder.rglob("*"):
        if "__pycache__" not in path.parts:
            status = path.lstat()
            is_file = stat.S_ISREG(status.st_mode)
            content = path.read_bytes() if is_file else path.is_symlink() and path.readlink()
            old_time = is_file and status.st_mtime < 1.7e9 and status.st_mtime
            found[str(path.relative_to(folder))] = status.st_mode, content, old_time, is_file and status.st_nlink
    return found


class CaseBatch:
    def __init__(self, desk, name, commands, mode="times"):
        self.option = "--cache" if mode == "times" else f"--cache-by {mode}"
        self.shell, self.commands, self.history = desk.shell(name), commands, [[] for _ in commands]
        self.shell(BUILD)
        lines = (f"cd {number} && {{ {command}; }}\n" for number, command in enumerate(commands))
        (self.shell.folder / "commands").write_text("".join(lines))
        self.shell(f"mkdir work first; (cd first; {SETUP}); seq 0 {len(commands) - 1} | xargs -I@ cp -a first work/@")

    def edit(self, edits):
        self.shell("".join(f"(cd work/{number}; {edit})\n" for number, edit in enumerate(edits)), code=None)
        for history, edit in zip(self.history, edits, strict=True):
            history.append(edit)

    def run(self, options="", colour="red"):
        """Returns for each case whether it was restored."""
        start, folder = f"export COLOUR={colour}; unset PYTHONDONTWRITEBYTECODE", self.shell.folder
        loop = r"""while read -r line; do bash -c "$line" < /dev/null; printf '%d\0' $?; done < ../commands"""
        expected = self.shell(f"{start}; rm -rf loop; cp -a work loop; cd loop; {loop}").stdout.split("\0")[:-1]
        self.outputs = expected
        done = self.shell(f"{start}; cd work; each {self.option} --json -k {options} < ../commands", code=None)
        runs, self.messages = list(map(json.loads, done.stdout.splitlines())), done.stderr
        assert len(runs) == len(expected), done.stderr
        for number, (run, output) in enumerate(zip(runs, expected, strict=True)):
            story = run, self.history[number]
            assert f"{run['stdout']}{run['exit_code']}" == output, story
            assert describe_files(folder / f"work/{number}") == describe_files(folder / f"loop/{number}"), story
        return [run["device"] == "cache" for run in runs]
