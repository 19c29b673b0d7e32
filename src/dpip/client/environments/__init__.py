"""The user's Python environments: which one a command works on, and what it has installed."""
