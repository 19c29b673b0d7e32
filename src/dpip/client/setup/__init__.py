"""`dpip setup`: the settings, shell files and service with which plain tools use the node.

`cli/commands/setup.py` is the command. `setup.py` writes the settings of pip, uv and poetry, and
`shell_files.py` the variables. Each new shell runs the script of `shell_check.py`, which starts a
missing node, or notices that dpip was uninstalled (decision 60). `plain_tools.py` tells `dpip
doctor` whether all that works.
"""
