"""Large tables that stay in columns while a script filters, groups and aggregates them."""
