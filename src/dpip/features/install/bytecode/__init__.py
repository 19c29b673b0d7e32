"""Compiles bytecode on all cores, for the fast path and after pip.

`bytecode.py` knows what to compile, and caches the result. `workers.py` has the processes that do
it, each of which runs `worker.py`.
"""
