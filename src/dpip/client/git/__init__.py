"""Git dependencies without their host (decision 57). `base/git.py` runs git for them.

archives.py     makes the archive of a commit, and a repository from such archives
from_node.py    gets archives from the node, and keeps the unpacked repositories
named.py        finds the git dependencies of a command; all that most commands import
redirects.py    lets the git of a command use those repositories
"""
