"""Private packages: uploads, their tokens, imports from other indexes, and routes."""
