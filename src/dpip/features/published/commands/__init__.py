"""`dpip index` and `dpip ipfs`."""
