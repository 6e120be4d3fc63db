"""The text of PDF, Word and HTML files, and full-text search."""
