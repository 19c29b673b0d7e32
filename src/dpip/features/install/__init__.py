"""`dpip install` and `dpip download`: either dpip does the whole job, or pip does.

As long as pip runs at all, a cache gains little: pip makes one request after the other, and
compiles on one core. So where dpip is certain of pip's result, it produces that result itself. This
is the *fast path*. Where it is not certain, it raises `FallbackToPip`, and pip runs the command.
That is possible until the last step (decision 42).

    commands.py      the choice between the fast path and pip
    decision.py      which options the fast path handles (`option_names.py`, `options.py`)
    environment.py   what the user's Python and its pip are like, as `probe.py` reports it
    known_pips.py    which versions of pip dpip stands in for
    destination.py   where pip would install
    fast_path.py     the fast path, step by step
    with_pip.py      runs pip, and then compiles the bytecode on all cores
    workers.py       the processes that compile for both; they run `worker.py`

The search for pip's choice of files is in the resolver (`resolver/search/like_pip.py`). The
code that installs a single wheel is a package of its own (`installer/wheel_install.py`).

On the fast path, pip builds paths, URLs and source archives, and hands the wheels over
(`builds.py`). `fetching.py` fetches and verifies the other wheels. `preparing.py` has `trees.py`
unpack and compile each wheel in a staging folder as soon as it has arrived. `reuse.py` caches the
result, a *prepared wheel*, for later installs (decision 66). `placing.py` then removes old versions
and moves the new ones into the environment, in pip's order. The journal of `staging.py` undoes
these moves after an error or a kill (decision 61).
"""
