"""Archives: downloaded, checked, stored and served."""
