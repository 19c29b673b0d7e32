"""`dpip setup`: makes pip, uv and poetry use the node even when they are run without dpip.

A tool that is run without dpip is called *plain*.

`cli/commands/setup.py` is the command. `setup.py` plans the settings of pip, uv and poetry, and
`shell_files.py` the script that sets uv's environment variables. Each new shell also runs the
script of `shell_check.py`, which starts a missing node, or notices that dpip was uninstalled
(decision 60). `plain_tools.py` tells `dpip doctor` whether each plain tool does use the node.
"""
