"""The language server, backed by the real checker and the installed controllers.

`server` implements the protocol; all other modules work from just source text and an offer.
"""
