"""What runs in a command: the proxy for package tools, setup, doctor and prefetch."""
