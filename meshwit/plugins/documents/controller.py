"""The Document controller: extracts text, and keeps a full-text index."""

from typing import TYPE_CHECKING

from meshwit.lang.hints.controller_hints import Hints
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Bool, Int, MapCollection, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.file_access.paths import existing_file

if TYPE_CHECKING:
    from meshwit.plugins.documents import extraction, search_index
else:
    extraction = lazy_module("meshwit.plugins.documents.extraction")
    search_index = lazy_module("meshwit.plugins.documents.search_index")

_TIMEOUT_S = 600.0
"""A malformed file can keep a parser busy indefinitely."""


class Documents(Controller):
    """The text of PDF, Word, HTML and plain text files, and full-text search."""

    prefix = "Document"
    modules = ("pypdfium2", "lxml", "selectolax")
    extra = "documents"
    script_hints = Hints(synonyms={"Document.Text": "readpdf pdftotext extracttext readdocx"})

    @activity(local=True, volatile=True, reads="path", computes=True, timeout_s=_TIMEOUT_S)
    def Text(self, context: Context, path: String, password: String = "") -> String:
        """The text of a PDF, Word (`.docx`), HTML or plain text file. In a Grid step it runs on any device.

        `password` opens an encrypted PDF. Text in images is not recognised; a warning names pages with only images.
        """
        return "\n\n".join(filter(None, self.Pages(context, path, password)))

    @activity(local=True, volatile=True, reads="path", computes=True, timeout_s=_TIMEOUT_S)
    def Pages(self, context: Context, path: String, password: String = "") -> StringCollection:
        """Like `Document.Text`, with one string per page of a PDF. Other formats give one string."""
        return extraction.read_pages(existing_file(context, path), path, password)

    @activity(local=True, effect=True, writes="path")
    def Index(
        self, context: Context, path: String, names: StringCollection, texts: StringCollection, append: Bool = False
    ) -> Int:
        """Writes texts under their names to a SQLite full-text index, and returns how many documents it then holds.

        `append: true` keeps the documents with other names. NULL texts are left out. The index changes completely or
        not at all, and a file that is not such an index is never changed.
        """
        return search_index.write_index(context, path, names, texts, append=append)

    @activity(local=True, volatile=True)
    def Search(
        self, context: Context, path: String, words: String, limit: Int = 10, syntax: Bool = False
    ) -> MapCollection:
        """The documents of an index that contain all the words, best first, with `Name`, `Score` and `Excerpt`.

        Case, accents, ligatures and soft hyphens are ignored. `syntax: true` enables SQLite's FTS5 operators: `OR`,
        `NOT`, `pre*` and phrases.
        """
        return search_index.search(existing_file(context, path), path, words, limit, syntax=syntax)
