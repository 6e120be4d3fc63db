"""A pytest plugin that ends the output with a few lines about the skipped tests, and what to install for them.

It reads the reasons of the skips. So a reason should name what is missing, in a word that `PACKAGES` has.
"""

import re
import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator

import pytest

from tests.selection import NOT_APPLICABLE

PACKAGES = {
    "acl": "acl",
    "bindfs": "bindfs",
    "blender": "blender",
    "bubblewrap": "bubblewrap",
    "bwa": "bwa",
    "chattr": "e2fsprogs",
    "chromium": "chromium",
    "clang": "clang",
    "cmake": "cmake",
    "conntrack": "conntrack",
    "convert": "imagemagick",
    "dbus-daemon": "dbus-daemon",
    "e2fsprogs": "e2fsprogs",
    "exfat-fuse": "exfat-fuse",
    "exfatprogs": "exfatprogs",
    "ffmpeg": "ffmpeg",
    "font": "fonts-dejavu-core",
    "gcc": "build-essential",
    "git": "git",
    "iproute2": "iproute2",
    "libatomic1": "libatomic1",
    "libc-l10n": "libc-l10n",
    "locales": "locales",
    "make": "build-essential",
    "nftables": "nftables",
    "node": "npm",
    "parallel": "parallel",
    "perl": "perl",
    "samtools": "samtools",
    "setcap": "libcap2-bin",
    "setfacl": "acl",
    "sshfs": "sshfs",
    "strace": "strace",
    "vim": "vim",
    "zsh": "zsh",
}
"""The Debian package for each word in the reason of a skip."""
OTHER_SOURCES = {
    "make-4.4": "install it from conda-forge, and set MESHWIT_TEST_NEW_MAKE to its path",
    "pwsh": "conda-forge has it as powershell",
    "torch": "pip install torch",
    "snakemake": "pip install snakemake",
    "nautilus": "pip install nautilus-sampler",
    **{name: f"pip install {name}" for name in ("adaptive", "deap", "dynesty", "emcee")},
}
"""What to do for the words that have no such package."""
REASONS_SHOWN_MAX = 5


def summarize(reasons: Iterable[str]) -> Iterator[str]:
    """Yield the lines for these reasons, one for each skipped test or module."""
    reasons = list(reasons)
    packages: Counter[str] = Counter()
    others: Counter[str] = Counter()
    installable = without_root = not_applicable = 0
    for reason in reasons:
        words = {word.rstrip(".") for word in re.findall(r"[\w.-]+", reason.lower())}
        if NOT_APPLICABLE in reason:
            not_applicable += 1
        elif "root" in words or words & PACKAGES.keys():
            packages.update({PACKAGES[word] for word in words & PACKAGES.keys()})
            installable += bool(words & PACKAGES.keys())
            without_root += "root" in words
        else:
            advice = [OTHER_SOURCES[word] for word in sorted(words & OTHER_SOURCES.keys())]
            others["; ".join([reason, *advice])] += 1
    yield f"skipped: {len(reasons)}; add -rs to list them"
    if packages:
        yield f"{installable:5} for missing programs; on Debian: sudo apt install {' '.join(sorted(packages))}"
    if without_root:
        yield f"{without_root:5} for lack of root, with which tests make networks and disks of their own"
    shown = others.most_common(REASONS_SHOWN_MAX)
    for reason, count in shown:
        yield f"{count:5} {textwrap.shorten(reason, 110)}"
    if rest := others.total() - sum(count for _, count in shown):
        yield f"{rest:5} for other reasons"
    if not_applicable:
        yield f"{not_applicable:5} do not apply to this system or version"


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter):
    """Print after the other summaries. Every worker of pytest-xdist reports a skipped module, which counts once."""
    result = yield
    skipped = {report.nodeid: report.longrepr[2] for report in terminalreporter.stats.get("skipped", ())}
    for line in summarize(reason.removeprefix("Skipped: ") for reason in skipped.values()) if skipped else ():
        terminalreporter.line(line)
    return result
