"""The commands, in folders as on the command line. `cli/command_table.py` lists them."""
