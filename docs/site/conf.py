"""Settings for Sphinx. The site must work offline, so add no extension or font that loads from another host."""

import inspect

from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx
from sphinx.pycode import ModuleAnalyzer

from docs.site.python_pages import lift_keyword_arguments
from docs.site.wit_lexer import WitLexer
from meshwit.version import __version__

project = "meshwit"
release = __version__
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]

myst_heading_anchors = 4
myst_enable_extensions = ["deflist"]
smartquotes = False  # They would turn the two hyphens of an option into a dash.
highlight_language = "text"

default_role = "literal"  # Docstrings put code in single backticks.
autodoc_default_options = {"members": True, "undoc-members": True, "member-order": "bysource"}
autodoc_typehints = "signature"
python_use_unqualified_type_names = True
maximum_signature_line_length = 88
napoleon_use_ivar = True
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"meshwit {release}"
html_copy_source = False
html_show_copyright = False
html_static_path = ["static"]
html_css_files = ["manual.css"]


def hide_overloads(app: Sphinx, member: object, is_bound: bool) -> None:
    """Make Sphinx show a function's real signature, since its overloads abbreviate the keywords as `**options`."""
    if inspect.isfunction(member) and member.__module__.startswith("meshwit"):
        analyzer = ModuleAnalyzer.for_module(member.__module__)
        analyzer.analyze()
        analyzer.overloads.clear()


def setup(app: Sphinx) -> None:
    """Adapt Sphinx to the project's docstrings, and register the languages that Pygments lacks."""
    app.connect("autodoc-process-docstring", lift_keyword_arguments, priority=0)  # It must run before napoleon.
    app.connect("autodoc-before-process-signature", hide_overloads)
    app.add_lexer("csv", TextLexer)
    app.add_lexer("wit", WitLexer)
    app.add_lexer("wit-error", WitLexer)
