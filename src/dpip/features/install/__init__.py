"""`dpip install` and `dpip download`: either dpip does the whole job, or pip does.

As long as pip runs at all, a cache gains little: pip makes one request after the other, and
compiles on one core. So where dpip is certain of pip's result, it produces that result itself. This
is the *fast path*. Where it is not certain, it raises `FallbackToPip`, and pip runs the command.
That is possible until the last step (docs/design.md#dpip-or-pip).

`commands.py` makes that choice, and `fast_path.py` takes the steps of the fast path in order:

    pip_command/   what the command asks for, what the user's pip is like, and whether dpip can
                   take its place
    choosing/      the requirements, the files that pip would choose for them, and their download
    running_pip/   pip itself: for the whole command, or to build wheels for the fast path
    preparing/     unpacks each wheel in a staging folder as soon as it has arrived
    bytecode/      compiles on all cores, after either of them, and after uv under `dpip run`
    placing/       removes old versions, and moves the new ones into the environment

The search for pip's choice of files is in the resolver (`resolver/search/like_pip.py`). The
code that installs a single wheel is a package of its own (`installer/wheel_install.py`).
"""
