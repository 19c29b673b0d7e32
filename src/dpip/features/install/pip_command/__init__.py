"""What a pip command asks for, and whether dpip can carry it out in pip's place.

`options.py` parses the options that `option_names.py` lists. `environment.py` finds out what the
user's Python and its pip are like, as `probe.py` reports it. `decision.py` judges the options, and
`known_pips.py` the version of pip.
"""
