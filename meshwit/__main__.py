"""`python -m meshwit`: the command line."""

import contextlib
import os
import sys

if __name__ == "__main__":
    with contextlib.suppress(OSError):
        if sys.path[0] == os.getcwd():  # an `av.py` in this folder must not take the place of the library
            sys.path.append(sys.path.pop(0))

    from meshwit.cli import main

    main()
