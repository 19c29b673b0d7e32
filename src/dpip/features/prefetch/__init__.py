"""`dpip prefetch`: store what projects need, for installs without a network.

One pipeline leads from a project to its files, for `dpip prefetch`, its `--check`, snapshots and
wheelhouses. Each step returns an immutable value, and imports only the steps before it:

    1. reading/      files and settings  →  an `InstallTask` for each project, Python and platform
    2. planning/     a task              →  a `Plan`: the files that its own tool would choose
    3. fetching/     plans               →  the same plans, with what could not be stored
    4. verdict.py    a plan              →  a `Verdict`: stored, unknown or missing

What stands in the way of an install travels along as a `Concern` (`concerns.py`). `stored/` reads
the home as an index, and `platforms.py` knows which wheels the versions of a system choose.

No step runs a project's code. What only a real run can show comes from `running/`, for `--build`
and `-- COMMAND`. It leaves a `Recording` (`recordings.py`), which the next plan includes.

The terms of this package:

    task       one file of a project, with one Python on one platform
    plan       the files that the install of a task needs
    concern    a reason why that install may fail without a network
    problem    a concern that something is known to be lacking
    doubt      any other concern: the install may need more than the plan has
    trial      the install of a copy of the project by `--build`, with and without the network
    recording  the stored list of what a trial, or a `-- COMMAND`, has fetched
    additions  what the commands in one folder have fetched; they count as a project of their own
    guess      a Python that is fetched for too, although the project's tool would take another
    home       dpip's data directory, unless it says "the user's home"
"""
