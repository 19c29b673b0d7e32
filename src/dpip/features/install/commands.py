"""`dpip install` and `dpip download`: the choice between the fast path and pip.

On the *fast path* (`fast_path.py`), dpip resolves, downloads and installs by itself. It does so
only if it is certain to get pip's result. Each check raises FallbackToPip otherwise, and pip then
runs the command (`with_pip.py`).

`client/run/tool_run.py` calls `run` at the point where it would start pip. The node is ready by
then, so its rules and warnings apply in both cases. There is one exception: no node is started if
it would only fill a cache that is deleted after the command (`client/run/temporary_home.py`).

The cheap checks come first, so that a command that needs pip is hardly delayed.
"""

from __future__ import annotations

import sys
from contextlib import closing, suppress
from importlib import import_module
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.base.units import OFF
from dpip.client.run.node_session import NodeSession
from dpip.features.install.mentions import is_first_mention
from dpip.features.install.pip_command import decision, known_pips
from dpip.features.install.pip_command.environment import (
    ExaminedCommand,
    PipCommand,
    PythonProbe,
    read_settings,
    release_of_pip,
)
from dpip.features.install.pip_command.options import FallbackToPip, parse_arguments, with_settings
from dpip.features.install.placing.signals import Stopped, stopping_on_signals
from dpip.features.install.running_pip.with_pip import KeptBuilds, run_pip
from dpip.tools.calls import pip_call

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.pip_command.options import PipOptions

USE_PIP = "DPIP_USE_PIP"
"""The environment variable that has the same effect as `--use-pip`."""


def get_ready(argv: Sequence[str], environ: Mapping[str, str]) -> None:
    """Start examining the user's Python, and import the fast path, while the node is starting."""
    command = PipCommand(argv, NodeSession(environ))
    with suppress(FallbackToPip, OSError):
        PythonProbe(command, parse_arguments(command.arguments)).keep_for_later()
    import_module("dpip.features.install.fast_path")


def run(argv: Sequence[str], session: NodeSession, *, use_pip: bool = False) -> int:
    """Run `PYTHON -m pip install …` or `download …`, with or without pip; return the exit code.

    Raises NodeNeeded if the command has to start again with a node, and any error for which
    `fast_path.py` does not fall back to pip. The user's Python environment is then unchanged.
    """
    is_variable_on = session.environ.get(USE_PIP, "0").lower() not in {"", *OFF}
    use_pip = use_pip or is_variable_on
    try:
        with stopping_on_signals(), closing(KeptBuilds()) as builds:
            return _run_fast_path_or_pip(PipCommand(argv, session), builds, use_pip=use_pip)
    except Stopped as stopped:
        return stopped.exit_code


def _run_fast_path_or_pip(command: PipCommand, builds: KeptBuilds, *, use_pip: bool) -> int:
    """Try the fast path, else fall back to pip, which reuses what has been found out so far."""
    examined = None  # Stays None if dpip falls back before `_examine` has succeeded.
    has_tried_fast_path = False
    try:
        arguments = parse_arguments(command.arguments)
        try:
            _check_arguments(command, arguments, use_pip=use_pip)
        except FallbackToPip:
            if arguments.command == "install":
                # pip will install, but dpip still compiles the bytecode afterwards. For that it
                # must know where pip installs, and whether bytecode is wanted.
                examined = _examine(command, arguments, PythonProbe(command, arguments))
            raise
        probe = PythonProbe(command, arguments)
        # This slow import runs while the probe, a subprocess, examines the user's Python.
        from dpip.features.install import fast_path  # noqa: PLC0415 - slow

        examined = _examine(command, arguments, probe)
        decision.check_options(examined.options)
        known_pips.check(examined.pip)
        decision.check_environment(examined.options, examined.python, examined.pip)
        has_tried_fast_path = True
        fast_path.run(examined, builds)
    except FallbackToPip as reason:
        debug_log.debug("using pip: %s", reason, error=reason)
        _print_if_verbose(f"using pip: {reason}", command, examined)
        if isinstance(reason, known_pips.PipTooNew) and not use_pip:
            _mention_once(reason.version, command.environ)
        return run_pip(command, examined, builds, after_fast_path=has_tried_fast_path)
    debug_log.debug("used the fast path, without pip")
    _print_if_verbose("used the fast path, without pip", command, examined)
    return 0


def _check_arguments(command: PipCommand, arguments: PipOptions, *, use_pip: bool) -> None:
    """Raise FallbackToPip for the reasons that are known before the user's Python is examined."""
    if use_pip:
        raise FallbackToPip(f"--use-pip or {USE_PIP} says so")
    if command.session.connections is None:
        raise FallbackToPip("there is no node")
    decision.check_options(arguments)


def _examine(command: PipCommand, arguments: PipOptions, probe: PythonProbe) -> ExaminedCommand:
    """Wait for the facts about the user's Python and its pip, and read pip's settings."""
    python = probe.answer()
    if python.pip is None:
        if known_pips.is_untested(python.pip_version):
            raise known_pips.PipTooNew(python.pip_version)
        raise FallbackToPip("dpip cannot examine this pip")
    debug_log.debug("pip %s of %s", python.pip.version, python.executable)
    settings = read_settings(arguments.command, python.pip, command.environ)
    return ExaminedCommand(
        command=command, options=with_settings(arguments, settings), python=python, pip=python.pip
    )


def _mention_once(version: str, environ: Mapping[str, str]) -> None:
    """Tell the user that their pip is too new, once for each release of pip."""
    release = ".".join(map(str, release_of_pip(version)))
    if is_first_mention(f"pip-{release}", environ):
        sys.stderr.write(
            f"dpip: pip {version} is too new for this version of dpip, so pip does the installs."
            " Upgrade dpip to make them faster.\n"
        )


def _print_if_verbose(line: str, command: PipCommand, examined: ExaminedCommand | None) -> None:
    if debug_log.is_on():
        # The log has the same line already.
        return
    if examined is not None:
        is_verbose = examined.options.verbosity > 0
    else:
        is_verbose = pip_call(command.arguments).has("verbose")
    if is_verbose:
        sys.stderr.write(f"dpip: {line}\n")
