"""Chooses the files that pip would install, and fetches them.

`requirements.py` reads what the user wants, and `distributions.py` what is installed. `fetching.py`
resolves, downloads and verifies. `wheels.py` then checks that dpip can install each wheel as pip
would.
"""
