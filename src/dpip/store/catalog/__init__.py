"""The catalog: one SQLite database of pages and files."""
