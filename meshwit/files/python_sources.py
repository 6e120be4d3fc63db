"""How meshwit parses Python's source files, and where Python keeps their bytecode.

The interpreter of a command loads this too, which may be Python 3.9. So it may import only the standard library.
"""

from __future__ import annotations

import ast
import gc
from typing import Final

BYTECODE_FOLDER: Final = "__pycache__"
"""It is not copied with the folder of a job, because every Python process would change the same files."""


def parse_strictly(text: str | bytes, file: str = "<unknown>") -> ast.Module:
    """Parse source. Raises SyntaxError and ValueError.

    Early versions of Python 3.11, such as that of Debian 12, fail if other code parses meanwhile. Only a garbage
    collection lets other code run, so collections wait.
    """
    is_collecting = gc.isenabled()
    gc.disable()
    try:
        return ast.parse(text, file)  # noqa: TID251
    except SystemError:  # another thread has just ended its own pause
        gc.disable()
        is_collecting = True
        return ast.parse(text, file)  # noqa: TID251
    finally:
        if is_collecting:
            gc.enable()
