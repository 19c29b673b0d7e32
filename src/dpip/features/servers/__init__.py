"""A team with several servers: its state is in PostgreSQL, and its uploads are in a bucket."""
