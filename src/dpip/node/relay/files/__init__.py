"""The one way for a file that is requested by its URL.

model.py        the terms: what is asked, what is known, and the plan
decision.py     makes the plan: the hash, who may have the file, its sources, and why. Pure.
file_claims.py  decides whether the hash that a page gives for a URL is trusted. Pure.
lookups.py      finds out what the decision asks for, with `listings.py` and `direct_urls.py`
serving.py      carries the plan out; `late_pages.py` fetches the project's page afterwards

The hash comes from the first of these that has it:

- The command: its lock file, a `--hash`, or the fragment of a URL
  (`client/command/named_files.py`).
- The BLAKE2b digest in a URL of PyPI (`store/catalog/digest_paths.py`).
- A page that lists the URL (`file_claims.py`), or a page of `--find-links`
  (`node/relay/link_pages.py`).
- Nowhere: the file is what that very URL has sent last (`direct_urls.py`).

The first two need no page, unless there is a cooldown or the file is young. It is fetched
afterwards (`late_pages.py`), so that the command can warn of a deleted file.
`tests/node/relay/files/test_file_decision.py` has the table of all cases.

`dpip node logs` has one line for each download, and for each file that a tool had to fetch itself:

    lamp-1.0.tar.gz came from upstream (12 kB): no peer was asked. Plan: the client gives its hash;
    the request has credentials (for the owner; sources: store, host, tool)

Here "upstream" and "host" both mean the server in the file's URL. The top of
`cache/files/file_transfer.py` explains why no peer has sent a file. The plan says who knows the
hash (`HashSource` in `model.py`), why it leaves out peers or the store (`decision.py`), who may
have the file (`Audience`), and where to look for it (`SourceKind`). With the log level `debug`, the
log also has the plans of files that came from the store.
"""
