"""Where Python keeps the bytecode of source files."""

from typing import Final

BYTECODE_FOLDER: Final = "__pycache__"
"""It is not copied with the folder of a job, because every Python process would change the same files."""
