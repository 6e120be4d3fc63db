"""The packages of each optional feature, for messages that say how to install them.

Messages name the packages and not `meshwit[extra]`: in the wrong environment, pip would look for meshwit on PyPI, where
the name does not belong to this project.
"""

from typing import Final

_MEDIA: Final = ("pillow>=11.1", "pillow-heif>=1", "av>=18", "openexr>=3.5")
EXTRAS: Final = {
    "matrices": ("scipy>=1.13",),
    "tables": ("python-calamine>=0.4", "xlsxwriter>=3.2"),
    "data": ("duckdb>=2.0.1", "pyarrow>=18"),
    "documents": ("pypdfium2>=5", "lxml>=5", "selectolax>=1"),
    "charts": ("matplotlib>=3.10.7",),
    "media": _MEDIA,
    "render": ("mitsuba>=3.6", *_MEDIA),
    "blender": ("blender-asset-tracer>=1.23,<2", *_MEDIA),
    "router": ("async-upnp-client>=0.44",),
    "editor": ("pygls>=2",),
    "snakemake": ("snakemake>=9.27,<10",),
}
"""As in `pyproject.toml`."""


def install_command(extra: str) -> str:
    """The command that installs an extra of meshwit, quoted for every shell."""
    return "pip install " + " ".join(f'"{requirement}"' for requirement in EXTRAS[extra])
