"""Writes the inputs of a workload to `in/`: `python inputs.py COUNT SEED KIND`.

Generating each file would take longer than the workloads do, so most are one random sample, shifted or numbered.
"""

import io
import random
import subprocess
import sys
import tarfile
from pathlib import Path

import numpy as np
from PIL import Image

MAKEFILE = """\
out/all.a: $(patsubst in/%.c,out/%.o,$(wildcard in/*.c))
\tar rcD $@ $^
out/%.o: in/%.c
\tcc -O2 -c $< -o $@
"""
FUNCTION = """
double f%d(double *v, int n, char *s) {
    double sum = %d;
    for (int i = 0; i < n; i++)
        for (int j = 0; j < i; j++)
            switch (s[j]) {
            case 1: sum += sqrt(v[i] * v[j]); break;
            case 2: sum -= strlen(s + i); break;
            default: sprintf(s, "%%f", sum / v[j]);
            }
    return sum;
}
"""


def write_lines(count: int, extension: str, line: str, repeats: int, header: str = "") -> None:
    """Write files of 10,000 lines times `repeats`. `@` stands for a number that no other such block has."""
    block = "".join(line.format(*random.choices(range(10**5), k=3)) for _ in range(10_000))
    for number in range(count):
        blocks = (block.replace("@", str(number * repeats + repeat)) for repeat in range(repeats))
        Path(f"in/{number}.{extension}").write_text(header + "".join(blocks))


def write_logs(count: int) -> None:
    write_lines(count, "log", "2026-01-01 GET /item/{}/@ user={} bytes={} status=200\n", 48)


def write_tables(count: int) -> None:
    write_lines(count, "csv", "{},{}.@,name{}\n", 40, header="a,b,c\n")


def write_notes(count: int) -> None:
    for number in range(count):
        Path(f"in/{number}.txt").write_text(random.randbytes(10_000).hex())


def write_photos(count: int) -> None:
    scene = Image.frombytes("RGB", (400, 300), random.randbytes(360_000)).resize((4000, 3000))
    for number in range(count):
        scene.crop((number, number, number + 3000, number + 2000)).save(f"in/{number}.jpg", quality=90)


def write_clips(count: int) -> None:
    for number in range(count):
        source = f"testsrc2=d=2:s=320x180,hue=h={random.uniform(0, 360)}"
        subprocess.run(["ffmpeg", "-v", "error", "-f", "lavfi", "-i", source, f"in/{number}.avi"], check=True)


def write_sources(count: int) -> None:
    Path("Makefile").write_text(MAKEFILE)
    for number in range(count):
        functions = (FUNCTION % (100 * number + place, random.randrange(10**6)) for place in range(30))
        includes = (f"#include <{name}.h>\n" for name in ("math", "stdio", "string"))
        Path(f"in/{number}.c").write_text("".join([*includes, *functions]))


def write_samples(count: int) -> None:
    np.savez("in/samples.npz", np.random.default_rng(random.randrange(10**9)).normal(size=(1000, 20)), count=count)


def write_archives(count: int) -> None:
    for number in range(count):
        with tarfile.open(f"in/{number}.tgz", "w:gz", compresslevel=1) as archive:
            for place in range(1100):
                member = tarfile.TarInfo(f"part{place // 50}/{place}.txt")
                member.size = len(data := random.randbytes(500).hex().encode() * 16)
                archive.addfile(member, io.BytesIO(data))


if __name__ == "__main__":
    random.seed(sys.argv[2])
    globals()[f"write_{sys.argv[3]}"](int(sys.argv[1]))
