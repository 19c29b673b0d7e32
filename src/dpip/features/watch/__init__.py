"""`dpip outdated`: what has happened to the releases in a lock file.

`locks.py` reads the files, and `service.py` has the node look at each project as for an install, so
its rules, routes and team count. `findings.py` says what a page means for a locked release, and
`report.py` prints that. Only the command has the credentials for a project's own indexes, so
`other_indexes.py` requests those pages through the node, when the node says that they are due.
"""
