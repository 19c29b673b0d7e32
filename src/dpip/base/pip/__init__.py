"""The user's pip, whose configuration all of dpip's requests obey.

`program.py` finds and runs it, and `output_cache.py` keeps its answers. `config.py` reads its files
and variables. `option_table.py` lists its options, `options.py` says what each means as a setting,
and `indexes.py` which index it asks. `variables.py` chooses the variables that a node inherits.
"""
