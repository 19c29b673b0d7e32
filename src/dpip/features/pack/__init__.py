"""`dpip pack`: creates executables. The code that they contain is in `bootstrap/`.

`plan.py` resolves for each Python and platform, `scope.py` finds out where else a solution holds,
`wheels.py` looks into its wheels, `program.py` finds what to run, and `archive.py` writes the file.
"""
