"""`dpip outdated`: what has happened to the releases in a lock file.

The command (`commands.py`) reads the files, asks the node, and prints:

    files.py, locks.py      which files are watched, and the releases in each
    pins.py                 what a lock file or a requirements file pins
    logins.py, limits.py    the project's logins, and which newer releases it could take
    checking.py             sends the releases to the node; `answers.py` has the messages
    other_indexes.py        requests the pages for which the node needs the user's logins
    environments.py         adds what is installed against the rules
    report.py               prints the findings

The node (`service.py`) sees each project as for an install, so its rules, routes and team count:

    check_round.py          one request of the command, and what the node asks back
    release_search.py       which indexes are asked, and whether a denial is believed
    index_pages.py          gets a page that is current enough
    page_checks.py          what that page says about a release; `findings.py` is its pure part
"""
