"""Reads the dependencies of releases, and builds source archives if needed."""
