"""`dpip node migrate`, and the part of other commands that makes pins hold on all servers."""
