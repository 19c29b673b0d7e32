"""Status, readiness, metrics, logs, and why a command has failed."""
