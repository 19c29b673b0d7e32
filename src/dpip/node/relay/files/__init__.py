"""The one way for a file that is requested by its URL.

model.py        the terms: what is asked, what is known, and the plan
decision.py     makes the plan: the hash, who may have the file, its sources, and why. Pure.
file_claims.py  decides whether the hash that a page gives for a URL is trusted. Pure.
lookups.py      finds out what the decision asks for, with `listings.py` and `direct_urls.py`
serving.py      carries the plan out; `late_pages.py` fetches the project's page afterwards
"""
