"""The sources of the manual's website. The stage `site` of `.ci/run` builds them."""

import re

import click
import pytest

import meshwit
from docs.site.command_pages import describe_commands
from docs.site.python_pages import describe_modules
from docs.site.sources import format_first_page, relocate_links
from meshwit.cli.app import COMMANDS, load


@pytest.mark.parametrize(
    ("page", "written", "built"),
    [
        ("docs/guides/a.md", "[`b`](../reference/b.md#c)", "[`b`](../reference/b.md#c)"),
        ("docs/guides/a.md", "[b](../../examples/beam)", "[b](../repository/examples/beam.md)"),
        ("docs/a.md", "[b](../CONTRIBUTING.md#rules)", "[b](repository/CONTRIBUTING.md#rules)"),
        ("README.md", "![b](docs/images/film.png)", "![b](../images/film.png)"),
    ],
)
def test_links_follow_their_targets(page, written, built):
    assert relocate_links(page, written) == built


@pytest.mark.parametrize("written", ["[a](#b)", "[a](https://example.org/b)", "`f[0](x)`", "```python\nf[0](x)\n```"])
def test_anchors_addresses_and_code_stay(written):
    assert relocate_links("README.md", written) == written


def test_first_page_leaves_its_lists_to_the_sidebar():
    page = format_first_page("# Manual\n\nWelcome.\n\n## Guides\n\n- [Join](guides/join.md): with a code\n")
    assert page == "# Manual\n\nWelcome.\n\n```{toctree}\n:hidden:\n:caption: Guides\n\nJoin <guides/join.md>\n```\n"


def list_options(command):
    for parameter in command.params:
        if isinstance(parameter, click.Option) and not parameter.hidden:
            yield from parameter.opts
    for child in getattr(command, "commands", {}).values():
        if not child.hidden:
            yield from list_options(child)


def test_every_option_is_defined_on_the_page_of_its_command():
    pages = describe_commands()
    for name in COMMANDS:
        terms = " ".join(re.findall(r"^`(.+)`\n: ", pages[f"{name}.md"], re.MULTILINE))
        assert set(list_options(load(name))) <= set(re.split(r"[ ,]", terms)), name


def test_python_pages_have_lazy_and_wrapped_names_but_no_imports():
    names = {page: set(re.findall(r"auto\w+:: (\w+)", content)) for page, content in describe_modules().items()}
    assert names["meshwit.rst"] == set(meshwit.__all__) - {"aio", "control"}
    assert {"submit", "rest", "events"} <= names["meshwit.aio.rst"]
    assert "running_peer" not in names["meshwit.control.rst"]
