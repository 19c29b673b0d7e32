"""The `dpip` command: finds the module of a command, and prints errors.

`dpip --version` must cost little more than starting Python, and so must a `dpip resolve` that was
answered before (`command_cache.py`). So this module imports only cheap parts of the standard
library, not even `typing`, and a command's module only when it is used.

dpip's commands are in `command_table.py`, which `__main__.py` passes in as `table`. pip's commands,
such as `dpip install flask`, are passed to the environment's own pip.
"""

from __future__ import annotations

import gc
import os
import sys

from dpip import __version__
from dpip.base import debug_log
from dpip.base.system import uv_preview
from dpip.base.system.streams import use_utf8
from dpip.cli.streams import guarded, hiding_secrets, verbatim

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import NoReturn

    from dpip.base.errors import DpipError
    from dpip.cli.additions import CommandTable

_RUN_USERS_CODE = frozenset({"run", "install", "download", "wheel", "lock"})
"""Commands that run programs or builds for the user, which get PATH as it is."""

_HELP: dict[str, tuple[str, ...]] = {
    "Install and resolve": (
        "install",
        "run",
        "resolve",
        "outdated",
        "prefetch",
        "snapshot",
        "pack",
    ),
    "This machine": ("setup", "doctor", "status", "node", "config", "store"),
    "Teams and peers": ("invite", "join", "leave", "team", "peers"),
    "Rules": ("block", "rules"),
    "Host packages": ("private", "mirror", "index"),
    "Other": ("ipfs", "completion"),
}
"""The sections of `dpip --help`."""

_EXAMPLES = {
    "install": "dpip install flask",
    "run": "dpip run -- uv sync",
    "resolve": "dpip resolve flask -o requirements.txt",
    "snapshot": "dpip snapshot create uv.lock -o packages.car",
}


def run_and_exit(table: CommandTable) -> NoReturn:
    """Run the command line of this process and exit with its code."""
    use_utf8()
    if sys.argv[1:2] in (["resolve"], ["run"], ["install"], ["download"], ["join"]):
        # They make many objects and little garbage.
        gc.set_threshold(100_000)
        _exit_at_once(_main_on_terminals(table))
    code = _main_on_terminals(table)
    try:
        if sys.stdout:
            sys.stdout.flush()
    except BrokenPipeError:
        # Python would flush again, print the error, and exit with 120.
        _exit_at_once(code)
    sys.exit(code)


def _main_on_terminals(table: CommandTable) -> int:
    streams = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = map(guarded, streams)
    try:
        return run_command_line(sys.argv[1:], table)
    except Exception as error:  # noqa: BLE001 - it is printed below
        fault = error
    finally:
        sys.stdout, sys.stderr = streams  # Python colours tracebacks by itself
    from dpip.base.errors import FAULT_NOTICE

    sys.stderr = hiding_secrets(sys.stderr)
    sys.excepthook(type(fault), fault, fault.__traceback__)
    sys.stderr.write(f"{FAULT_NOTICE.format(version=__version__)}\n")
    return 1


def _exit_at_once(code: int) -> NoReturn:
    """Exit without the interpreter's clean-up, which takes up to a fifth of a command's time."""
    for stream in filter(None, (sys.stdout, sys.stderr)):  # None if it was closed
        try:
            stream.flush()
        except (OSError, ValueError):
            code = code or 141
    os._exit(code)


def run_command_line(argv: Sequence[str], table: CommandTable) -> int:
    """Run one command line and return its exit code. Errors are printed without a traceback."""
    if "DPIP_OUTSIDE" in os.environ:
        _leave_proxy()
    uv_preview.remove_added_feature(os.environ)
    names = argv if argv and argv[0].startswith("-") else argv[:1]
    if _RUN_USERS_CODE.isdisjoint(names) and not ("prefetch" in names and "--" in argv):
        _drop_relative_path()
    streams = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = map(hiding_secrets, streams)
    try:
        return _dispatch(list(argv), table)
    except KeyboardInterrupt as interrupt:
        debug_log.debug("the command was interrupted", error=interrupt)
        return 130
    except BrokenPipeError:
        # The reader has ended, as in `dpip … | head`.
        sys.stderr.close()
        return 141
    except Exception as error:
        if (known := _as_known_error(error, argv)) is None:
            raise
        debug_log.debug("the command has failed", error=error)
        _report(known, as_json="--json" in argv)
        return known.exit_code
    finally:
        debug_log.stop()
        sys.stdout, sys.stderr = streams


def _as_known_error(error: Exception, argv: Sequence[str]) -> DpipError | None:
    """Return an error that is the user's to fix, or None for a fault of dpip."""
    import errno

    from dpip.base.errors import DiskFull, DpipError, UsageError
    from dpip.base.system.files import NO_SPACE

    if isinstance(error, DpipError):
        return error
    if isinstance(error, OSError) and error.errno in NO_SPACE:
        return DiskFull(f"cannot write {error.filename or 'a file'}: {error.strerror}")
    # A path may have any bytes, so arguments are not checked beforehand.
    if (
        isinstance(error, UnicodeEncodeError)
        and error.encoding == "utf-8"
        and error.object[error.start] in "".join(argv)
    ):
        return UsageError("an argument is not valid UTF-8")
    # Python has None in place of a stream that was closed at its start.
    if isinstance(error, AttributeError) and error.name == "write" and sys.stdout is None:
        return UsageError("standard output is closed", hint="redirect it to /dev/null instead")
    if isinstance(error, ModuleNotFoundError) and error.name == "_sqlite3":
        # pyenv builds such a Python if SQLite's headers are not installed.
        from dpip.home import unusable_sqlite

        return unusable_sqlite("was built without it")
    # Even `Path.exists` raises these, so any command can meet them with a path of the user.
    about_path = {errno.EACCES, errno.ELOOP, errno.ENAMETOOLONG}
    if isinstance(error, OSError) and error.filename and error.errno in about_path:
        return UsageError(f"cannot access {error.filename}: {error.strerror}")
    if isinstance(error, FileNotFoundError) and not _has_working_directory():
        return UsageError("the current directory has been deleted", hint="change to another one")
    return None


def _has_working_directory() -> bool:
    try:
        os.getcwd()  # noqa: PTH109 - `pathlib` is slow to import
    except FileNotFoundError:
        return False
    return True


def _leave_proxy() -> None:
    """Restore the variables that `dpip run` has changed.

    A node that is started inside must not connect through the proxy, which ends with the command.
    """
    import json

    values = json.loads(os.environ.pop("DPIP_OUTSIDE"))
    # What a script has set for this very command stays.
    before = {name: old for name, (old, new) in values.items() if os.environ.get(name) == new}
    # All first: on Windows, HTTPS_PROXY and https_proxy are one variable.
    for name in before:
        os.environ.pop(name, None)
    os.environ.update({name: value for name, value in before.items() if value is not None})


def _drop_relative_path() -> None:
    """Remove entries such as "." and "" from PATH: a cloned repository may have its own `git`."""
    entries = os.environ.get("PATH", os.defpath).split(os.pathsep)
    if not all(map(os.path.isabs, entries)):
        os.environ["PATH"] = os.pathsep.join(filter(os.path.isabs, entries)) or os.defpath


def _dispatch(argv: list[str], table: CommandTable) -> int:
    if argv[:1] == ["help"] and len(argv) > 1:
        argv = [*argv[1:], "--help"]
    if not argv or argv[0] in {"-h", "--help", "help"}:
        verbatim(sys.stdout).write(usage(table))  # the filter would import `re`
        return 0
    if argv[0] in {"-V", "--version"}:
        sys.stdout.write(f"dpip {__version__}\n")
        return 0
    if table.print_cached_result(argv):
        return 0
    table.register_driver()
    if argv[0] not in table.COMMANDS or _is_for_pip(argv):
        from dpip.base.errors import UsageError
        from dpip.cli.commands import pip
        from dpip.client.command import pip_commands

        own = next((arg for arg in argv if arg in table.COMMANDS), "")
        if own and not pip_commands.command_name(argv):
            # As in `dpip --python PATH resolve`, of which pip would say "unknown command".
            raise UsageError(
                f"only the commands of pip take options such as {argv[0]} before their name",
                hint=f"begin with `dpip {own}`; `dpip help {own}` lists its options",
            )
        if pip_commands.is_command(argv):
            return pip.run_raw(argv, table)
        from dpip.cli.command_tree import hint_for

        hint = hint_for(argv, pip_commands.LOCAL | pip_commands.REMOTE, table)
        raise UsageError(f"unknown command {argv[0]!r}", hint=hint)
    length = 2 if " ".join(argv[:2]) in table.COMMANDS else 1
    return _run(" ".join(argv[:length]), argv[length:], table)


def _is_for_pip(argv: list[str]) -> bool:
    """Return whether a command that both dpip and pip have is meant for pip.

    pip's are `index versions NAME`, and `config` with `edit`, `debug`, a setting such as
    `global.index-url`, or an option that chooses a configuration file.
    """
    arguments = argv[1:]
    if argv[0] == "index":
        return "versions" in arguments and "--home" not in arguments
    if argv[0] != "config":
        return False
    options = {arg.partition("=")[0] for arg in arguments if arg.startswith("--")}
    if "--home" in options:
        return False
    actions = [arg for arg in arguments if not arg.startswith("-")]
    return (
        not options.isdisjoint({"--user", "--global", "--site", "--editor"})
        or actions[:1] in (["edit"], ["debug"])
        or "." in "".join(actions[1:2])
    )


def _run(name: str, argv: list[str], table: CommandTable) -> int:
    if name in table.RAW_COMMANDS:
        return int(table.import_command(name).run_raw(argv, table))
    from dpip.cli import as_root
    from dpip.cli.arguments import subcommands
    from dpip.cli.command_tree import parser_of
    from dpip.cli.new_home import announced_if_new
    from dpip.cli.verbosity import start_debug_log
    from dpip.client.once import start_command

    start_command()
    parser = parser_of(name, table, argv)
    # Like pip, allow options between arguments: `dpip resolve flask -o FILE django`.
    parse = parser.parse_args if subcommands(parser) else parser.parse_intermixed_args
    if parser.get_default("users_command") is not None and "--" in argv:
        # argparse would mix these up with the other arguments.
        args = parse(argv[: argv.index("--")])
        args.users_command = argv[argv.index("--") + 1 :]
    else:
        args = parse(argv)
    args.argv = argv
    before = os.environ.get("DPIP_HOME")
    if home := getattr(args, "home", None):
        # For all that reads settings, also in child processes.
        os.environ["DPIP_HOME"] = str(home)
    # "rules route set" is also "rules route" and "rules".
    words = args.command_name.split()
    names = {" ".join(words[:length]) for length in range(1, len(words) + 1)}
    try:
        # A node has a log of its own, with the same setting for its level.
        if "node run" not in names:
            is_for_program = name == "completion" or "--json" in argv or "--for-shell" in argv
            start_debug_log(args.verbose - getattr(args, "quiet", 0), is_for_program=is_for_program)
        administers = not table.ADMINISTER.isdisjoint(names)
        with as_root.for_command(names, args, table), announced_if_new(is_wanted=administers):
            for command in table.NEED_PRIMARY & names:
                from dpip.home import Home
                from dpip.settings import find_home

                Home(find_home()).require_primary(f"`dpip {command}`")
            try:
                return int(args.run(args))
            finally:
                if table.CHANGE_RULES & names:
                    from dpip.client.run.without_node import update_no_rules_mark
                    from dpip.settings import find_home

                    update_no_rules_mark(find_home(), table)
    finally:
        if before is not None:
            os.environ["DPIP_HOME"] = before
        elif home:
            del os.environ["DPIP_HOME"]


def usage(table: CommandTable) -> str:
    """Return the text of `dpip --help`."""
    summaries = {name: summary for name, (_, summary) in table.COMMANDS.items()}
    summaries["install"] = "Install packages as pip does, in less time"
    lines = [
        "usage: dpip COMMAND [OPTIONS]",
        "",
        "Install Python packages faster, offline, or from the machines around you.",
        "dpip works with pip, uv, poetry and pdm, and your lock files stay unchanged.",
        "",
        "Downloads are kept by the node, a background process that starts when needed.",
    ]
    for section, names in _HELP.items():
        lines += ["", f"{section}:"]
        for name in names:
            lines.append(f"  {name:<10} {summaries[name]}")
            if name in _EXAMPLES:
                lines.append(f"  {'':<10}   $ {_EXAMPLES[name]}")
    lines += [
        "",
        "All commands of pip work too: download, list, freeze, uninstall, …",
        "",
        "`dpip help COMMAND` lists the options of a command.",
        "With -vv after its name, a command writes a debug log.",
        "Guides and reference: README.md and docs/ in the source code of dpip.",
    ]
    return "\n".join(lines) + "\n"


def _report(error: DpipError, *, as_json: bool) -> None:
    if as_json:
        import json

        sys.stderr.write(json.dumps(error.as_dict()) + "\n")
        return
    sys.stderr.write(f"error: {error.message}\n")
    if error.hint:
        sys.stderr.write(f"hint: {error.hint}\n")
