"""The node: a server for package tools, which relays their requests and keeps the answers."""
