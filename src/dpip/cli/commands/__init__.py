"""The commands, in folders as on the command line. `command_table.py` lists them."""
