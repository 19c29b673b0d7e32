"""Git dependencies without their host (decision 57). `base/git.py` runs git for them.

archives.py     makes the archive of a commit, and a repository from such archives
records.py      the files beside an archive, such as the commit that a branch had
from_node.py    gets archives from the node, and keeps the unpacked repositories
named.py        finds the git dependencies of a command; all that most commands import
redirects.py    lets the git of a command use those repositories
wrapper.py      stands in for git on the command's PATH, and notes what it fetches
"""
