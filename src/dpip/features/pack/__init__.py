"""`dpip pack`: creates executables. The code that they contain is in `installer/`.

`plan.py` resolves for each Python and platform, `wheels.py` looks into the wheels of a solution,
`program.py` finds what to run, and `archive.py` writes the file.
"""
