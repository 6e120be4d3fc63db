"""Programs, typed as on one machine: they run on a device that has only meshwit, and the results are the same."""

import os
import re
import shutil
from importlib.util import find_spec

import pytest

from tests.file_view.user_hosts import desk_of
from tests.gates import GATED

pytestmark = pytest.mark.long
MODEL = "sentence-transformers/all-MiniLM-L6-v2"
PLACE = 'os.path.exists("/.meshwit-worker")'
"""True in a call on the other device."""


def needs(*names):
    return pytest.mark.skipif(not all(shutil.which(name) or find_spec(name) for name in names), reason=f"needs {names}")


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "1") as made:
        yield made


def compare_runs(shell, command, inputs, before=":"):
    """Run a command with meshwit and in a plain loop. Its outputs are in `out`."""
    loop = f"for input in {inputs}; do {command.replace('{}', '$input').replace('{/}', '${input##*/}')}; done"
    shell(f"{before}; mkdir out; {loop}; mv out expected; mkdir out")
    summary = shell(f"{before}; each --requires 'not home' '{command}' ::: {inputs}").stderr
    shell("diff -r expected out")
    assert re.findall(r"\d+ on (d\d)", summary) == ["d1"], summary


def compare_calls(shell, program, expected_places=("True",)):
    """Run a program that prints whether its results are right, and `PLACE` for each call."""
    (shell.folder / "main.py").write_text(program)
    done = shell("python main.py")
    is_right, *places = done.stdout.split()
    assert is_right == "True" and set(places) == set(expected_places), done.stderr


@needs("ffmpeg")
def test_ffmpeg(both):
    both("mkdir ~/clips; for n in $(seq 18); do ffmpeg -f lavfi -i testsrc2=d=3,hue=h=$n ~/clips/$n.mov; done")
    compare_runs(both, "ffmpeg -nostdin -v error -i {} -threads 1 -crf 28 out/{/}.mp4", "~/clips/*")


@needs("bwa", "samtools")
def test_bwa_with_samtools(both):
    make = """
import random
genome = "".join(random.choices("ACGT", k=500_000))
print(">chr", genome, sep="\\n", file=open("../ref/genome.fa", "w"))
for sample in range(18):
    reads = (genome[start : start + 100] for start in random.sample(range(499_000), 20_000))
    open(f"{sample}.fq", "w").writelines(f"@r{n}\\n{read}\\n+\\n{'I' * 100}\\n" for n, read in enumerate(reads))
"""
    (both.folder / "make.py").write_text(make)
    both("mkdir ../ref; python make.py; bwa index ../ref/genome.fa")
    command = "bwa mem -v 0 ~/ref/genome.fa {} 2>/dev/null | samtools sort -o out/{}.bam && samtools index out/{}.bam"
    compare_runs(both, command, "*.fq")


@needs("Rscript")
def test_an_r_script(both):
    fit = "set.seed(SEED + as.integer(n <- commandArgs(TRUE))); x <- matrix(rnorm(8e5), ncol = 40)"
    (both.folder / "fit.R").write_text(f"{fit}\nwrite.csv(coef(glm(x[, 1] ~ x[, -1])), paste0('out/', n))")
    both("echo 'SEED <- 42' > ~/.Rprofile")
    compare_runs(both, "Rscript fit.R {}", "$(seq 24)")


def test_a_script_in_an_active_environment(both):
    (both.folder / "script.py").write_text("import sys, mylib\nprint(mylib.work(int(sys.argv[1])), sys.prefix)")
    both("python -m venv --without-pip ~/env")
    both("echo 'work = lambda n: sum(k % n for k in range(8_000_000))' > $(echo ~/env/lib/*/site-packages)/mylib.py")
    compare_runs(both, "python script.py {} > out/{}", "$(seq 24)", before=". ~/env/bin/activate")


@needs("transformers", "torch")
@pytest.mark.rare("a model from Hugging Face")
def test_a_cached_model_with_the_hub_offline(both, desk):
    hub = pytest.importorskip("huggingface_hub")
    try:
        snapshot = hub.snapshot_download(MODEL, allow_patterns=["*.json", "*.txt", "model.safetensors"])
    except OSError as reason:
        pytest.skip(f"the model is not available: {reason}")
    cached = os.path.dirname(os.path.dirname(snapshot))
    shutil.copytree(cached, desk.home / ".cache/huggingface/hub" / os.path.basename(cached), symlinks=True)
    desk.give()
    compare_calls(
        both,
        f"""
import functools, os
os.environ["HF_HUB_OFFLINE"] = "1"
import meshwit, torch, transformers

@functools.cache
def load():
    return transformers.AutoTokenizer.from_pretrained("{MODEL}"), transformers.AutoModel.from_pretrained("{MODEL}")

def embed(number):
    tokenizer, model = load()
    with torch.no_grad():
        states = model(**tokenizer([f"sentence {{number}} of many " * 20] * 32, return_tensors="pt")).last_hidden_state
    return states[0, 0, :4].tolist(), {PLACE}

with meshwit.Executor(requires="not home") as executor:
    results = list(executor.map(embed, range(240)))
torch.set_num_threads(1)
print(all(results[number][0] == embed(number)[0] for number in range(0, 240, 10)), *(place for _, place in results))
""",
    )


@needs("xarray", "netCDF4")
def test_xarray_over_absolute_paths(both):
    compare_calls(
        both,
        f"""
import os, pathlib, meshwit, numpy, xarray
(folder := pathlib.Path.home() / "climate").mkdir()
for year in range(60):
    xarray.Dataset({{"t": (("day", "y", "x"), numpy.random.rand(100, 60, 60))}}).to_netcdf(folder / f"{{year}}.nc")

def summarize(path):
    with xarray.open_dataset(path) as data:
        return float(data.t.rolling(day=30).construct("window").median("window").mean()), {PLACE}

paths = sorted(folder.glob("*.nc"))
results = list(meshwit.Executor(requires="not home").map(summarize, paths))
print([value for value, _ in results] == [summarize(path)[0] for path in paths], *(place for _, place in results))
""",
    )


@needs("dask", "pandas", "pyarrow")
def test_a_dask_merge(both, gates):
    compare_calls(
        both,
        f"""
import os, dask.dataframe, meshwit, pandas
{GATED}
@gated
def mark(part):
    return part.assign(away={PLACE})

table = pandas.DataFrame({{"id": range(8000), "value": range(8000)}})
parts = dask.dataframe.from_pandas(table, npartitions=64).map_partitions(mark, meta=table.assign(away=True))
merged = parts.merge(parts, on="id").compute(scheduler=meshwit.Executor()).sort_values("id", ignore_index=True)
print(merged[["id", "value_x", "value_y"]].equals(table.merge(table, on="id")), *merged.away_x[::125])
""",
        expected_places=("True", "False"),
    )
