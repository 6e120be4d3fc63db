"""Values that several parts share: ids, signed records, parameters and output."""
