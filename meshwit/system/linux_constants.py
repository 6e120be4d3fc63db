"""Numbers of Linux's interface that a Python lacks if it was compiled with the headers of an old C library.

Portable builds, such as those of uv and conda, are compiled that way on purpose. The kernel knows the numbers all the
same, and they are equal on all processors that meshwit supports.
"""

from typing import Final

CLOCK_BOOTTIME: Final = 7
F_OFD_SETLK: Final = 37
O_PATH: Final = 0o10000000
SEEK_HOLE: Final = 4
TCP_USER_TIMEOUT: Final = 18
