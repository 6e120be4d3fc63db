"""The packages of each optional feature, for messages that say how to install them.

Messages name the packages and not `meshwit[extra]`: in the wrong environment, pip would look for meshwit on PyPI, where
the name does not belong to this project.
"""

from typing import Final

_MEDIA: Final = ("pillow>=13.1", "pillow-heif>=1.10", "av>=19.2", "openexr>=3.5")
EXTRAS: Final = {
    "matrices": ("scipy>=1.18",),
    "tables": ("python-calamine>=0.12", "xlsxwriter>=3.3"),
    "data": ("duckdb>=2.0.1", "pyarrow>=27"),
    "documents": ("pypdfium2>=5.16", "lxml>=6.2", "selectolax>=1"),
    "charts": ("matplotlib>=3.11",),
    "media": _MEDIA,
    "render": ("mitsuba>=3.10", *_MEDIA),
    "blender": ("blender-asset-tracer>=1.23,<2", *_MEDIA),
    "router": ("async-upnp-client>=0.49",),
    "editor": ("pygls>=3",),
    "snakemake": ("snakemake>=9.27,<10",),
}
"""As in `pyproject.toml`."""


def install_command(extra: str) -> str:
    """The command that installs an extra of meshwit, quoted for every shell."""
    return "pip install " + " ".join(f'"{requirement}"' for requirement in EXTRAS[extra])
