"""Undoes typesetting that hides words from a search: ligatures, and invisible marks inside words."""

import re
import unicodedata
from typing import Final

_LIGATURES: Final = re.compile(r"[\u0132\u0133\u01c4-\u01cc\u01f1-\u01f3\ufb00-\ufb17\ufb50-\ufdc7\ufe80-\ufefc]+")
"""Latin and Armenian ligatures, and the shapes of Arabic letters. NFKC of a whole text would also turn m² into m2."""
_INVISIBLE: Final = re.compile(r"\xad(?:\r?\n(?=\w))?|[\u2060\ufeff]|[\u200c\u200d](?<=[A-Za-z\xc0-\u024f].)")
"""Soft hyphens with their line breaks, and word joiners. Joiners of letters go only after Latin ones, where they just
control ligatures; in other scripts they are part of the spelling."""


def plain_letters(text: str) -> str:
    """The text with each word in its separate letters."""
    if text.isascii():
        return text
    return _INVISIBLE.sub("", _LIGATURES.sub(lambda found: unicodedata.normalize("NFKC", found[0]), text))
