"""The catalog: one SQLite database of pages, files and routes."""
