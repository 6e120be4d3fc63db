"""Source text to syntax tree: the lexer, the parser and the formatter."""
