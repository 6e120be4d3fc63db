"""Small projects for everyday tools, with commands as their manuals show them."""

from typing import NamedTuple


class Tool(NamedTuple):
    """All strings are for bash.

    Attributes:
        needs: programs, and Python packages after `import:`.
        item: creates input number `$n` in `in/`, with a content that depends on `$v`.
        script: creates what all runs share, also depending on `$v`.
        command: for one input `{}`; empty for a build with make.
        varying: a pattern for the part of stdout that differs between any two runs.
        beside: a program that runs on the caller's device meanwhile.
    """

    needs: str
    item: str
    script: str
    command: str
    setup: str = ":"
    varying: str = "^$"
    beside: str = ""


def write(path, text):
    """Return a command that writes a file, and expands the variables in its text."""
    return f"cat > {path} <<END\n{text.strip()}\nEND\n"


TABLE = """seq 20000 | awk -v s=$n$v '{ print $1 % 50 "," $1 * s % 997 }' > in/t$n.csv"""
PYTEST = """
import pytest, sums

@pytest.mark.parametrize("k", range(20))
def test_total(k, tmp_path):
    (tmp_path / "total").write_text(str(sums.total(k * 10000 + $n$v)))
    assert int((tmp_path / "total").read_text()) == sum(range(k * 10000 + $n$v))
"""
RUST = """
include!("../shared.rs");
fn main() {
    let squares: std::collections::BTreeMap<u64, String> = (0..$n$v).map(|k| (k * K, k.to_string())).collect();
    println!("{:?}", squares);
}
"""
CMAKE = """
cmake_minimum_required(VERSION 3.13)
project(parts CXX)
file(GLOB sources in/*.cpp)
add_library(parts STATIC \\${sources})
add_executable(main main.cpp)
target_link_libraries(main parts)
set_target_properties(main PROPERTIES RUNTIME_OUTPUT_DIRECTORY ../out)
"""
PART = """
#include <map>
#include <sstream>
#include "../shared.h"
int part$n() { std::map<int, std::ostringstream> streams; streams[K] << $v; return streams[K].str().size(); }
"""
R = """
paths <- commandArgs(TRUE)
rows <- read.csv(paths[1], header = FALSE)
write.csv(coef(lm(V2 ~ factor(V1) + I(V1^$v), rows)), paths[2])
"""
GENOME = "import random; random.seed(0); genome = ''.join(random.choices('ACGT', k=50000))"
READS = "for k in random.Random($n$v).sample(range(49000), 20000): print(f'>r{k}', genome[k : k + 150], sep='\\n')"
PLOT = """
import sys, matplotlib.pyplot as plt, numpy as np
plt.hist(np.loadtxt(sys.argv[1], delimiter=",")[:, 1], bins=2$v)
plt.savefig(sys.argv[2])
"""
JIT = """
import sys, numba, numpy as np

@numba.njit(cache=True)
def count(values):
    pairs = 0
    for a in values:
        for b in values:
            pairs += abs(a - b) < $v
    return pairs

print(count(np.loadtxt(sys.argv[1], delimiter=",")[:, 1]))
"""
INFER = """
import sys, numpy as np, onnxruntime
from onnxruntime.datasets import get_example
session = onnxruntime.InferenceSession(get_example("sigmoid.onnx"))
values = np.loadtxt(sys.argv[1], delimiter=",", dtype="f4")[:18000, 1].reshape(-1, 3, 4, 5) / 99$v
np.save(sys.argv[2], [session.run(None, {"x": block})[0] for block in values])
"""
TOOLS = {
    "pytest": Tool(
        needs="import:pytest",
        item=write("in/test_$n.py", PYTEST),
        script=write("sums.py", "def total(n):\n    return n * (n - 1) // 2 + 0 * $v"),
        command="python -m pytest -q {}",
        varying=r" in [\d.]+s.*",
    ),
    "mypy": Tool(
        needs="import:mypy",
        item=write("in/m$n.py", "import json, shared\nreveal_type((json.dumps(shared.K), $v))"),
        script=write("shared.py", "K = $v"),
        command="mypy {}",
    ),
    "prettier": Tool(
        needs="npx prettier",
        setup="""mkdir -p node_modules/.bin; echo '{"devDependencies": {"prettier": "*"}}' > package.json
            cp -r "$(dirname "$(realpath "$(command -v prettier)")")/.." node_modules/prettier
            ln -s ../prettier/bin/prettier.cjs node_modules/.bin/prettier""",
        item='seq -f "export function f%g(a:number){return [a,$n,$v]}" 100 > in/s$n.ts',
        script=write(".prettierrc", '{"tabWidth": $v}'),
        command="npx prettier --write {}",
        varying=r" \d+ms",
    ),
    "javac": Tool(
        needs="java javac",
        setup=write(
            "Wait.java",
            "class Wait { public static void main(String[] a) throws Exception "
            '{ System.out.println("up"); Thread.sleep(Long.MAX_VALUE); } }',
        ),
        item=write("in/C$n.java", "class C$n { int get() { return Shared.K + $v; } }"),
        script="mkdir -p lib; " + write("lib/Shared.java", "class Shared { static final int K = $v; }"),
        command="javac -sourcepath lib -implicit:none -d out {}",
        beside="java Wait.java",
    ),
    "rustc": Tool(
        needs="/usr/bin/rustc",
        item=write("in/p$n.rs", RUST),
        script=write("shared.rs", "const K: u64 = $v;"),
        command="rustc -O {} -o out/{/.}",
    ),
    "cmake": Tool(
        needs="cmake make g++",
        setup=write("CMakeLists.txt", CMAKE) + write("main.cpp", "int part1(); int main() { return part1(); }"),
        item=write("in/p$n.cpp", PART),
        script=write("shared.h", "const int K = $v;"),
        command="",
    ),
    "pandoc": Tool(
        needs="pandoc",
        item="seq -f $'# Part %g\\n\\nSome *text*, and `code` '$n$v$'.\\n' 1500 > in/d$n.md",
        script=write("meta.yaml", "title: Report $v"),
        command="pandoc -s --metadata-file meta.yaml {} -o out/{/.}.html",
    ),
    "imagemagick": Tool(
        needs="convert",
        item="convert -size 160x120 -seed $n$v plasma: in/p$n.jpg",
        script="convert -size 4$v'x40' xc:red -strip logo.png",
        command="convert {} -resize 1600x -blur 0x4 logo.png -composite out/{/}",
    ),
    "tesseract": Tool(
        needs="tesseract convert",
        item='convert -font DejaVu-Sans -pointsize 24 label:"$(seq -f "Line %g of page $n$v" 20)" -strip in/p$n.png',
        script="echo word$v > words",
        command="OMP_THREAD_LIMIT=1 tesseract {} out/{/.} --user-words words",
    ),
    "ffmpeg": Tool(
        needs="ffmpeg",
        item="ffmpeg -v error -y -f lavfi -i testsrc=d=2:s=64x48 -vf hue=h=$n$v in/v$n.avi",
        script="ffmpeg -v error -y -f lavfi -i color=red:s=${v}0x20 -frames 1 logo.png",
        command="ffmpeg -i {} -i logo.png -filter_complex scale=960:720,overlay out/{/.}.mp4",
    ),
    "R": Tool(needs="Rscript", item=TABLE, script=write("fit.R", R), command="Rscript fit.R {} out/{/}"),
    "bwa": Tool(
        needs="bwa samtools",
        item=f'python -c "{GENOME}\n{READS}" > in/r$n.fa',
        script=f"""python -c "{GENOME}; print('>chr$v', genome, sep='\\n')" > ref.fa; bwa index ref.fa""",
        command="bwa mem ref.fa {} | samtools sort -o out/{/.}.bam",
    ),
    "matplotlib": Tool(
        needs="import:matplotlib", item=TABLE, script=write("plot.py", PLOT), command="python plot.py {} {/.}.png"
    ),
    "numba": Tool(needs="import:numba", item=TABLE, script=write("pairs.py", JIT), command="python pairs.py {}"),
    "onnxruntime": Tool(
        needs="import:onnxruntime", item=TABLE, script=write("infer.py", INFER), command="python infer.py {} out/{/.}"
    ),
}
