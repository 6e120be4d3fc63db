"""What commands print: tables, progress, results and diagnostics, as text or JSON."""
