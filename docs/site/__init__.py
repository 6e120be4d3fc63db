"""Builds the manual as a website: `python -m docs.site`.

The pages in `docs/` are plain Markdown without Sphinx directives, so that they also read well in a repository browser.
The build therefore has two steps. `sources` copies the pages to a temporary folder, and adds the navigation and the
pages that are generated from the code. Sphinx then builds that folder, and treats each warning as an error.
"""
