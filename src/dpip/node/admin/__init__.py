"""The admin API: the one way in which commands ask and change the node of their home."""
