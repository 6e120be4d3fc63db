"""`python -m meshwit`: the command line."""

import contextlib
import os
import sys

if __name__ == "__main__":
    with contextlib.suppress(OSError):
        if sys.path[0] == os.getcwd():  # a local `av.py` must not shadow the library
            sys.path.append(sys.path.pop(0))

    from meshwit.cli import main

    main()
