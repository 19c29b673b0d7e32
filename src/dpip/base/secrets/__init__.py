"""The secrets that travel in URLs: how to recognize them, and how to keep them out of messages."""
