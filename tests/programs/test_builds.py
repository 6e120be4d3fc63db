"""`meshwit-cc` gives what the compiler gives."""

import os
import platform
import shutil
import subprocess
import sys

import pytest

from meshwit.client.builds.compiler_arguments import UnusualCommandError, parse_compilation
from meshwit.client.builds.remote_compilation import OBJECT, compile_request
from meshwit.files.blob_store import BlobStore
from meshwit.programs.execution import execute
from meshwit.programs.run_host import RunHost
from tests.accounts import with_copies
from tests.programs.compilations import ELSEWHERE, check_warnings_and_headers, summary

pytestmark = pytest.mark.processes

SOURCES = {
    "a.h": "#define TWICE(x) ((x) + (x))\n",
    "a.c": '#include <stdio.h>\n#include "a.h"\nint main(void) {   int unused; printf(__FILE__ "%d", TWICE(N)); }\n',
    "b.cpp": "#include <cstdlib>\ntemplate <class T> T f(T x) { return std::abs(x); }\nint g(int x) { return f(x); }\n",
    "pop.c": 'enum {A};\n#define A 1\n#pragma push_macro("A")\n#undef A\n#pragma pop_macro("A")\nint a = A;\n',
    "omp.c": "void f(int *a) {\n#pragma omp parallel for\nfor (int i = 0; i < N; i++) a[i] = i; }\n",
    "bad.c": "int x = ;\n",
}


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")
@with_copies
def test_warnings_quote_the_source_and_precompiled_headers_are_used(elsewhere, pair):
    check_warnings_and_headers(elsewhere)
    log = summary(pair[0], elsewhere)
    assert "2 on d1" in log and "2: a precompiled header" in log, log


@pytest.mark.long
@pytest.mark.parametrize("compiler", ["gcc", "clang"])
@pytest.mark.main_path
@with_copies
def test_objects_dependencies_and_errors_equal_local_ones(elsewhere, pair, compiler):
    if not shutil.which(compiler):
        pytest.skip(f"needs {compiler}")
    for name, text in SOURCES.items():
        (elsewhere.folder / name).write_text(text)
    build = """for f in *.c*; do $CC -O2 -Wall -fopenmp -DN=21 -MMD -c $f; echo $?; done
        $CC -march=native -c pop.c -o native.o; $CC -g -DN=1 -c a.c -o g.o
        objdump -WL g.o | grep '^a.c  '; strip -g g.o"""
    local, files = elsewhere(f"CC={compiler}; {build}"), elsewhere.files()
    done = elsewhere(f"{ELSEWHERE}rm *.o *.d; CC='meshwit-cc {compiler}'; {build}")
    assert elsewhere.files() == files and done.stdout == local.stdout
    assert done.stderr == local.stderr and "unused" in done.stderr
    log = summary(pair[0], elsewhere)
    assert "5 on d1" in log and "2 fell back" in log and "1: the option -march=native" in log, log


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("cmake"), reason="needs cmake")
@with_copies
def test_cmake_launcher_and_compiler_mismatch(elsewhere, pair):
    project = "project(p C)\nadd_definitions(-DN=21)\nadd_executable(a a.c)\n"
    other = '#!/bin/sh\nexec /usr/bin/gcc -DOTHER "$@"\n'
    for name, text in (SOURCES | {"CMakeLists.txt": project, "gcc": other}).items():
        (elsewhere.folder / name).write_text(text)
    line = "cmake -DCMAKE_C_COMPILER_LAUNCHER=meshwit-cc . && make && chmod +x gcc && meshwit-cc ./gcc -c pop.c && ./a"
    assert elsewhere(ELSEWHERE + line).stdout.endswith("a.c42")
    log = summary(pair[0], elsewhere)
    assert "1 on d1" in log and "1 fell back" in log and "pop.o" in elsewhere.files(), log


@pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")
def test_without_a_peer_it_compiles_here(alone):
    alone("echo 'int x;' > a.c; meshwit-cc gcc -c a.c; gcc -c a.c -o b.o; cmp a.o b.o")
    assert "absent-cc" in alone("meshwit-cc absent-cc -c a.c", 127).stderr


def test_the_launcher_imports_next_to_nothing():
    code = "import sys; before = set(sys.modules); import meshwit.cc; print(*set(sys.modules) - before)"
    imported = set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
    assert len(imported) < 15 and not imported & {"typing", "re", "socket"}


@pytest.mark.parametrize(
    "words", ["a.c b.c", "@list", "a.S", "a.c --coverage", "a.c -fprofile-use", "a.c -Wa,-a=x", "-"]
)
def test_unusual_commands_stay_here(words):
    with pytest.raises(UnusualCommandError):
        parse_compilation(["gcc", "-c", *words.split()])


TEXT = "#define S(x) #x\n"
PRAGMAS = {
    "target.c": '#pragma GCC target("avx2")\n#ifdef __AVX2__\nint a = 1;\n#else\nint a = 2;\n#endif\n',
    "fast.c": '#pragma GCC optimize("fast-math")\n#ifdef __FAST_MATH__\nint a = 1;\n#else\nint a = 2;\n#endif\n',
    "string.c": TEXT + "char *s = S(a /* b */ c);\n" + SOURCES["omp.c"],
    "line.c": TEXT + "char *s = S(a // b\n c);\n" + SOURCES["pop.c"],
    "directive.c": "/* a */ #define B 2\nint b = B;\n" + SOURCES["omp.c"],
    "indented.c": "void g(void);\nvoid f(int a) {\n  if (a)\n    g();\n    g();\n}\n",
    "intrinsics.c": "#include <immintrin.h>\n/* remote */ __m128 f(__m128 a) { return _mm_add_ps(a, a); }\n",
    "comment.c": "#include <stdio.h>\n/* remote */\n" + SOURCES["omp.c"],
}


@pytest.mark.sample(4)
@pytest.mark.skipif(not shutil.which("gcc") or platform.machine() != "x86_64", reason="needs gcc for x64")
@pytest.mark.parametrize("name", PRAGMAS)
def test_preprocessing_sensitive_source_compiles_locally(alone, tmp_path, name):
    (alone.folder / name).write_text(PRAGMAS[name])
    line = f"gcc -O2 -Wall -Werror -fopenmp -DN=4 -c {name} -o a.o"
    local, store = alone(line, None), BlobStore(tmp_path / "blobs")
    try:
        request, _ = compile_request("gcc", parse_compilation(line.split()), str(alone.folder), os.environ, store)
    except UnusualCommandError:
        assert "remote" not in PRAGMAS[name]
        return
    reply, _ = execute(request, RunHost("here", store, tmp_path, True, {}))
    assert reply.exit_code == local.returncode == 0
    assert reply.changes[OBJECT].content == (alone.folder / "a.o").read_bytes()
