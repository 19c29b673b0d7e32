"""Installs git dependencies, such as `lamp @ git+https://…`, while their host cannot be reached.

`dpip prefetch` packs each commit that a project needs into an archive, which the node stores like
any package file. If the host is down later, dpip unpacks the archive into a local repository, and
points git at it. docs/design.md#git-dependencies says why.

archives.py        makes the archive of a commit, and a repository from such archives
records.py         small files beside an archive, such as one with the commit that a branch had
from_node.py       gets archives from the node, and keeps the unpacked repositories
named.py           finds the git dependencies of a command; most commands import nothing else here
stored_sources.py  decides which of them have to come from the node
redirects.py       makes the git that a command runs use the unpacked repositories
wrapper.py         stands in for git on the command's PATH, and logs what it fetches

`base/git/program.py` runs git for all of them.
"""
