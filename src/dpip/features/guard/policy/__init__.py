"""The rules that a home has: where they come from, and the facts that they are applied to."""
