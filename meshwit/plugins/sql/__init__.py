"""SQL over files and script values, and the table formats Parquet, Arrow and SQLite."""
