"""Reads and writes the files that name requirements, and lock files.

Inputs of a resolve:

    requirement.py          one requirement (PEP 508)
    requirements_txt.py     pip's requirements files; `pylock_inputs.py` reads a lock as one
    pyproject.py            projects, groups and scripts, from a `toml_document.py`

Outputs of a resolve:

    portable.py             gives a solution the paths and URLs that work on other machines
    lockfile.py, pylock.py  write it as requirements.txt or JSON, and as pylock.toml
    earlier_lock.py         reads such an output again, so that its versions are kept

Lock files of all tools:

    lock_parser.py          the schema of each format
    read_locks.py           what one environment needs, with `uv_graph.py` and `old_poetry_locks.py`
    lock_parts.py           extras and groups, and the markers that name them
"""
