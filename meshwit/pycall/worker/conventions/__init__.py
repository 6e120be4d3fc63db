"""Makes a worker process follow the conventions of its caller's system.

A process works for one caller, so Python's own functions are replaced once, and only where the two systems differ:

- `text_files`: the default encoding and line ends.
- `file_functions`: the file that a path means, and the order of listings.
- `separators` and `path_objects`: what `os.path`, `glob` and `pathlib` compute, between Windows and other systems.
"""
