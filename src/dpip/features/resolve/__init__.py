"""`dpip resolve`: the command around the resolver library."""
