"""`dpip resolve`: the command around the resolver library.

1. `commands.py` or `api.py` collects the `ResolveOptions`, and both go on in `run_resolver.py`.
   `inputs.py` turns the options into a `ResolveRequest`.
2. `resolver/resolve.py` reads the indexes at their own URLs. If the home has stored packages or
   rules, these requests go to the node instead (`indexes.py`), as those of any tool do.
3. `resolver/search/session.py` runs the solver as far as the known facts go, and
   `resolver/fetcher.py` fetches those that it lacks: pages, metadata, and builds where nothing else
   will do.
4. `resolver/locking.py` has the steps that write the pins. If there are none,
   `resolver/search/report.py` explains why, and `resolver/search/diagnosis.py` finds out what to
   change.
5. `option_lines.py` decides which options the output has, and `output_file.py` says what it changes
   in the file that it replaces.

`aliases.py` and `input_files.py` are for the command lines of pip-compile and `uv pip compile`.
`isolation.py` hides all settings for `--isolated`.
`uv_defaults.py` turns some settings of uv into options, and `ignored_settings.py` stops at the
settings that a tool would obey and dpip does not.
"""
