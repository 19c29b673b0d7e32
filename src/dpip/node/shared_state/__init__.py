"""A node whose state other machines change too, in a home on a network file system."""
