"""`/upstream/`: the node in the place of a host, for tools that keep their own index."""
