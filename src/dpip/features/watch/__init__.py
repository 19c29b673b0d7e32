"""`dpip outdated`: what has happened to the releases in a lock file.

`files.py` finds the files, and `locks.py` reads each, with its `logins.py` and `limits.py`.
`service.py` has the node look at each project as for an install, so its rules, routes and team
count. `findings.py` says what a page means for a locked release, `environments.py` adds what is
installed against the rules, and `report.py` prints it all. Only the command has the credentials for
a project's own indexes, so `checking.py` has `other_indexes.py` request those pages through the
node, when the node says that they are due.
"""
