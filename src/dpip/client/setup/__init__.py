"""`dpip setup`: makes pip, uv and poetry use the node even when they are run without dpip.

A tool that is run without dpip is called *plain*.

`cli/commands/setup.py` is the command. `plan.py` decides what changes, `applying.py` changes it and
keeps a `record.py`, and `undo.py` takes it back. `setup.py` has the settings of pip, uv and poetry,
and `shell_files.py` the script that sets uv's environment variables. Each new shell also runs the
script of `shell_check.py`, which starts a missing node, or notices that dpip was uninstalled
(docs/design.md#new-shells). `inspection.py` tells `dpip doctor` whether each plain tool does use
the node.
"""
