"""Runs `steps` as Python calls, and exits with the number of those that fail.

Usage: python calls.py STEP,STEP... COUNT [REQUIREMENT]
"""

import sys

import steps

import meshwit

if __name__ == "__main__":
    with meshwit.Executor(requires="".join(sys.argv[3:])) as executor:
        futures = [executor.submit(steps.perform, sys.argv[1], item) for item in range(1, int(sys.argv[2]) + 1)]
    errors = [error for future in futures if (error := future.exception())]
    print(*errors, sep="\n", file=sys.stderr)
    sys.exit(len(errors))
