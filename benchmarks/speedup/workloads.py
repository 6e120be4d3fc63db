"""Everyday workloads, each with the line that a user would type with and without meshwit.

Lines are for bash. `$count` is the number of inputs, `$jobs` that of the local cores, and `$seed` differs in each
measurement, so that no input or output is already known to any device.
"""

import shlex
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).parent
_MAKE = f"python {HERE}/inputs.py $count $seed"
_HASH = "find out -type f | sort | xargs sha1sum"


class Workload(NamedTuple):
    """Inputs are in `in/`, and outputs in `out/`.

    Attributes:
        check: prints what must be equal after `usual` and after any other line.
        rival: uses both hosts with another tool; see `Hosts.start_rivals` for its variables.
    """

    count: int
    make: str
    usual: str
    meshwit: str
    rival: str = ""
    check: str = _HASH


def _per_file(count: int, kind: str, command: str, output: str, check: str = _HASH) -> Workload:
    runs = f"{shlex.quote(command)} ::: in/*"
    rival = f"parallel $over_ssh --wd $PWD --trc {output} mkdir -p out \\; {runs}"
    return Workload(count, f"{_MAKE} {kind}", f"parallel -j$jobs {runs}", f"meshwit each {runs}", rival, check)


def _python(count: int, kind: str, script: str) -> Workload:
    make = f"{_MAKE} {kind}; cp {HERE}/programs/{script} ."
    return Workload(count, make, *(f"python {script} {pool}" for pool in ("$jobs", "meshwit", "$dask")))


def _script(count: int, make: str, arguments: str, check: str = _HASH) -> Workload:
    """No other tool runs these, so they are compared with meshwit on one device without a peer."""
    return Workload(count, make, f"meshwit run --here {arguments}", f"meshwit run {arguments}", check=check)


_SORT = "--pipe -k --block 10M 'sort -k3 | cksum' < in/0.log > out/sums"
WORKLOADS = {
    "ffmpeg": _per_file(8, "clips", "ffmpeg -v error -i {} -s 960x540 -threads 1 out/{/.}.mp4", "out/{/.}.mp4"),
    "imagemagick": _per_file(16, "photos", "convert {} -resize 50% -unsharp 0x2 out/{/}", "out/{/}"),
    "sha256sum": _per_file(24, "logs", "sha256sum {} > out/{/}", "out/{/}"),
    "sort": Workload(
        count=6,
        make=f"{_MAKE} logs; cat in/* > all; rm in/*; mv all in/0.log",
        usual=f"parallel -j$jobs {_SORT}",
        meshwit=f"meshwit each {_SORT}",
        rival=f"parallel $over_ssh --wd $PWD {_SORT}",
    ),
    "gzip": _per_file(6, "logs", "gzip -nc {} > out/{/}.gz", "out/{/}.gz"),
    "pandas": _per_file(8, "tables", f"python {HERE}/programs/summarize.py {{}} out/{{/}}", "out/{/}"),
    "build": Workload(32, f"{_MAKE} sources", "make -s -j$jobs", "meshwit make -s -j"),
    "pillow": _python(80, "photos", "thumbnails.py"),
    "gridsearch": _python(6, "samples", "search.py"),
    "sed": _per_file(8, "logs", "sed -E 's/user=[0-9]+/user=X/' {} > out/{/}", "out/{/}"),
    "sqlite": _per_file(
        8, "tables", "sqlite3 out/{/.}.db '.import --csv '{}' t' 'create index i on t(b)'", "out/{/.}.db"
    ),
    "unpack": _per_file(8, "archives", "mkdir out/{/.} && tar -xf {} -C out/{/.}", "out/{/.}"),
    "film": _script(
        48,
        "meshwit examples film",
        "film.wit --frames $count --out out",
        "ffprobe -v error -count_frames -show_entries stream=nb_read_frames,width out/film.mp4",
    ),
    "photos": _script(80, f"{_MAKE} photos; cp {HERE}/programs/photos.wit .", "photos.wit"),
}
ESTIMATED_WORKLOADS = WORKLOADS | {"naps": _per_file(24, "logs", "sleep 0.4; cksum {} > out/{/}", "out/{/}")}


def _away(name: str, count: int) -> Workload:
    """A workload whose tasks stay off the caller's host. A script is compared with one process, not with `$jobs`."""
    workload = WORKLOADS[name]
    program, command, arguments = workload.meshwit.split(maxsplit=2)
    return workload._replace(count=count, meshwit=f"{program} {command} --requires 'not home' {arguments}")


def _python_away(count: int, kind: str, script: str) -> Workload:
    return _python(count, kind, script)._replace(meshwit=f"python {script} away")


_SHOUT = "'tr a-z A-Z < {} > out/{/}' ::: in/*"
WIDE_WORKLOADS = {
    "build": _away("build", 32),
    "pandas": _away("pandas", 16),
    "ffmpeg": _away("ffmpeg", 16),
    "sed": _away("sed", 8),
    "fits": _python_away(48, "samples", "fits.py"),
    "film": _away("film", 32),
    "photos": _away("photos", 60),
    "small-runs": Workload(
        1000, f"{_MAKE} notes", f"parallel -j$jobs {_SHOUT}", f"meshwit each --requires 'not home' {_SHOUT}"
    ),
    "small-calls": _python_away(1000, "notes", "notes.py"),
}
