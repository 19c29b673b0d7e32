"""Ways to find peers: KOI-net, multicast DNS, and a DNS name. They do nothing else."""
