"""The side of signing in that runs on a laptop or in a CI job.

`sign_in.py` chooses where an ID token comes from: a CI system (`jobs.py`), a person (`flows.py`),
or that person's refresh token (`stored.py`). `renewal.py` is how a member's node keeps its access.
"""
