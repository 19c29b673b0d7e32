"""The server's side of signing in.

`service.py` has the routes. For each ID token, it has `verifier.py` check the signature, reads the
rules and the removed people from `trust.py`, and has `tokens.py` issue a dpip token.
"""
