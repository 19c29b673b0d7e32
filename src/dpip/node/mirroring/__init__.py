"""Mirrors (`dpip mirror`) and the check of a home (`dpip verify`)."""
