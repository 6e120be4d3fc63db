"""The version of meshwit. The build reads it from here.

Released peers share work only with 0.1.x (see `plugins.packages.are_compatible`), so only the last number may rise.
"""

__version__ = "0.1.3"
