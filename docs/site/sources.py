"""Turns the repository's Markdown into the sources that Sphinx builds."""

import posixpath
import re
from collections.abc import Iterable
from pathlib import Path

from docs.site.command_pages import describe_commands
from docs.site.python_pages import describe_modules

ROOT = Path(__file__).parents[2]
LINK_OR_CODE = re.compile(r"^```.*?^```|`[^`\n]*`|\]\((?P<path>[^)#:\s]+)(?P<anchor>#[^)]*)?\)", re.M | re.S)
"""Code is matched too, so that what looks like a link inside it is skipped."""
LANGUAGES = {".c": "c", ".h": "c", ".inp": "text", ".py": "python", ".sh": "sh", ".wit": "wit", "Makefile": "make"}
"""The lexer for each extension or name of a file."""


def collect_sources() -> dict[str, str]:
    """Return the content of each source file, by its path in the site."""
    sources = {}
    for page in [*ROOT.glob("docs/**/*.md"), ROOT / "README.md", ROOT / "CONTRIBUTING.md", ROOT / "CHANGELOG.md"]:
        name = page.relative_to(ROOT).as_posix()
        sources[locate(name)] = relocate_links(name, page.read_text(encoding="utf-8"))
    sources |= _show_sources(ROOT / "LICENSE") | _show_sources(ROOT / "examples")
    sources["index.md"] = format_first_page(sources["index.md"])
    for parent, pages in {"command-line": describe_commands(), "python-api": describe_modules()}.items():
        sources |= {f"reference/{parent}/{name}": content for name, content in pages.items()}
        sources[f"reference/{parent}.md"] += _format_toctree((f"{parent}/{name}" for name in pages), ":maxdepth: 1")
    return sources


def locate(name: str) -> str:
    """Return the path in the site for a path in the repository. Whatever is outside `docs/` becomes a page."""
    if name.startswith("docs/"):
        return name.removeprefix("docs/")
    return f"repository/{name.removesuffix('.md')}.md"


def relocate_links(name: str, markdown: str) -> str:
    """Adapt the relative links of the page at this path in the repository to the layout of the site."""

    def relocate(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(name), match["path"]))
        path = posixpath.relpath(f"/{locate(target)}", posixpath.dirname(f"/{locate(name)}"))
        return f"]({path}{match['anchor'] or ''})"

    return LINK_OR_CODE.sub(relocate, markdown)


def format_first_page(index: str) -> str:
    """Return the introduction of the index, and the sidebar that takes the place of its lists of pages."""
    return index.partition("\n## ")[0] + format_navigation(index)


def format_navigation(index: str) -> str:
    """Return the directives for a sidebar that has the sections of the index, and the link that begins each item."""
    directives = []
    for section in index.split("\n## ")[1:]:
        heading = section.partition("\n")[0]
        entries = [f"{title} <{path}>" for title, path in re.findall(r"^- \[(.+?)\]\((.+?)\)", section, re.M)]
        directives.append(_format_toctree(entries, ":hidden:", f":caption: {heading}"))
    return "".join(directives)


def _format_toctree(entries: Iterable[str], *options: str) -> str:
    return "\n".join(["", "```{toctree}", *options, "", *entries, "```", ""])


def _list_shown(folder: Path) -> list[Path]:
    """Return the source files in a folder and the folders that have some, but not what running an example leaves."""
    return sorted(path for path in folder.iterdir() if (_list_shown(path) if path.is_dir() else _find_language(path)))


def _find_language(file: Path) -> str:
    return LANGUAGES.get(file.suffix or file.name, "")


def _show_sources(path: Path) -> dict[str, str]:
    """Return the pages that show a file or a folder, since the site has no repository browser to link to."""
    pages: dict[str, str] = {}
    if path.is_file():
        body = f"````{_find_language(path)}\n{path.read_text(encoding='utf-8').rstrip()}\n````\n"
    else:
        body = ""
        for child in _list_shown(path):
            body += f"- [{child.name}]({path.name}/{child.name}.md)\n"
            pages |= _show_sources(child)
    name = path.relative_to(ROOT).as_posix()
    pages[locate(name)] = f"---\norphan: true\n---\n\n# {name}\n\n{body}"
    return pages
