"""Charts of tables and numbers, drawn with matplotlib."""
