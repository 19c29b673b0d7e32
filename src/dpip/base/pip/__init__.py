"""The user's pip, whose configuration all of dpip's requests obey.

`program.py` finds and runs it, and `output_cache.py` keeps its answers. `config.py` reads its files
and variables, `options.py` says what each option means, and `indexes.py` which index it asks.
`variables.py` chooses the variables that a node inherits.
"""
