"""Build the manual as a website, and fail if a link is broken."""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from sphinx.cmd.build import build_main

from docs.site.sources import ROOT, collect_sources

SITE = ROOT / "build" / "site"


def main() -> int:
    """Build the site from scratch, and return the exit code of Sphinx."""
    argparse.ArgumentParser(prog="python -m docs.site", description=__doc__).parse_args()
    shutil.rmtree(SITE, ignore_errors=True)  # Sphinx would keep the pages that no longer have a source.
    with tempfile.TemporaryDirectory() as temporary:
        sources = Path(temporary, "docs")
        for name, content in collect_sources().items():
            (sources / name).parent.mkdir(parents=True, exist_ok=True)
            (sources / name).write_text(content, encoding="utf-8")
        shutil.copytree(ROOT / "docs" / "images", sources / "images")
        folders = ["--conf-dir", str(Path(__file__).parent), "--doctree-dir", str(Path(temporary, "doctrees"))]
        code = build_main(["--quiet", "--fail-on-warning", *folders, str(sources), str(SITE)])
    if code == 0:
        print(SITE / "index.html")
    return code


if __name__ == "__main__":
    sys.exit(main())
