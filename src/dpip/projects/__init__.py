"""Reads projects: what their files require, and where they say that it comes from.

`reader.py` is the entry. `formats/` has the syntax of each file; this package opens the files,
follows one to the next, and knows what the settings of uv, poetry and pdm mean.
"""
