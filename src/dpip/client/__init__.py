"""What runs in a command: the proxy for package tools, starting the node, and the setup."""
