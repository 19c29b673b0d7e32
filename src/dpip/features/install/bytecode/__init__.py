"""Compiles bytecode on all cores, for the fast path, after pip, and after uv (`after_uv.py`).

`bytecode.py` knows what to compile, and caches the result. `workers.py` has the processes that do
it, each of which runs `worker.py`.
"""
