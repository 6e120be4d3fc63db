"""What a view reports about the calls of a named map."""
