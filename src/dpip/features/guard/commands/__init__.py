"""`dpip block` and `dpip rules`: what the node serves."""
