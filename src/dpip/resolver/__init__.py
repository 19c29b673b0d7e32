"""Dependency resolver: finds versions for requirements, from metadata alone."""
