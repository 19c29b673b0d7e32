"""An ordinary day: each command of a package tool, beside the same one without dpip. Linux only.

    python -m benchmarks.day --short                    the README's rows, in about five minutes
    python -m benchmarks.day --commands 'uv lock' --ways setup,run --nodes warm
    python -m benchmarks.page 'benchmarks.day --short'  the same, written into results.md

`commands.py` has the commands and the projects, `machines.py` the indexes and the ways to use a
node, and `__main__.py` chooses the rows and takes the turns. `moving.py` is a benchmark of its own:
the same day on a laptop whose network changes.
"""
