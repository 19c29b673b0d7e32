"""Exchange of package news and files with other nodes, over KOI-net and HTTP."""
