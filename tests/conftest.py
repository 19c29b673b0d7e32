"""What every test gets: no way out of this machine, a private home, named peers.

- Tests and their child processes reach only loopback (`koinode/tests/loopback_only.py`). The few
  that need the real index are marked `outside`, and run only with `-m outside`, without the others.
- Tests that start processes are marked `process`, so that all others answer in seconds.
- Nothing reads or changes the developer's own home (`koinode/tests/private_home.py`).
- A peer program that is missing skips its tests *by name* and is listed at the end. With
  DPIP_REQUIRE_PEERS they fail instead.
- No property fails because a machine is busy.
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import sys
import sysconfig
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

import loopback_only
import private_home
import pytest
from hypothesis import HealthCheck, settings
from tests.lib import programs, warm_start

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator
    from pathlib import Path

pytest_plugins = ["tests.lib.costs", "tests.lib.fixtures", "tests.lib.pairs", "tests.lib.parts"]
# These helpers have the assertions of whole tests, so a failure should show the values.
pytest.register_assert_rewrite(
    "tests.faults.bad_days", "tests.features.private.packages_in_any_database"
)

# A machine under load is slow at everything, and that is no property of the code.
settings.register_profile("load", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("load")

# A shell's background jobs ignore it, and so would every program that a test starts and interrupts.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# No time-out of dpip expires, also in fixtures of a module, and a failed request is repeated at
# once. See `tests/lib/timeouts.py`.
os.environ["DPIP_TIMEOUTS"] = (
    "all=3600,index_retry=0.01,transport_retry=0.01,silent_server=0,bucket_check=0"
)

# Tests open the store without passing any of dpip's entry points. Those of `ipfs/` also run
# without dpip.
if find_spec("dpip"):
    from dpip.features import DATABASE_DRIVER
    from dpip.settings import register_driver

    register_driver(DATABASE_DRIVER)

_may_start_processes = True


def _refuse_unmarked_processes(event: str, args: tuple[Any, ...]) -> None:
    if event == "subprocess.Popen" and not _may_start_processes:
        # Windows has only the command line.
        program = args[0] or args[1].split()[0]
        if program != "git":
            raise PermissionError(f"mark tests that start processes: {program!r}")


sys.addaudithook(_refuse_unmarked_processes)


def _is_outside_run(config: pytest.Config) -> bool:
    return bool(config.getoption("markexpr") == "outside")


def pytest_configure(config: pytest.Config) -> None:
    """Leave the developer's home and close the way out, before pytest starts its workers."""
    private_home.enter(keep_index=_is_outside_run(config))
    if _is_outside_run(config) or loopback_only.confine():
        return
    if programs.required():
        raise pytest.UsageError(loopback_only.WITHOUT_NAMESPACE)
    if not hasattr(config, "workerinput"):
        sys.stderr.write(f"note: {loopback_only.WITHOUT_NAMESPACE}\n")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Spare the garbage collector the modules and the tests, which stay until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, Any, Any]:
    """Apply the mark `full_except` to the cases of one test function."""
    cases = yield
    if isinstance(cases, list) and cases and (mark := cases[0].get_closest_marker("full_except")):
        by_id = {case.callspec.id: case for case in cases}
        if unknown := set(mark.args) - by_id.keys():
            raise LookupError(f"{cases[0].originalname} has no case {unknown}, only {[*by_id]}")
        for name in by_id.keys() - set(mark.args):
            by_id[name].add_marker("full")
    return cases


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Apply the marks of a test."""
    global _may_start_processes
    if item.get_closest_marker("outside") and not _is_outside_run(item.config):
        pytest.skip("needs the real index: run it with `-m outside`")
    _may_start_processes = any(map(item.get_closest_marker, ("process", "full", "outside")))
    if _may_start_processes:
        warm_start.start()


def pytest_sessionstart(session: pytest.Session) -> None:
    """Put pip's default index into dpip's cache for every test.

    Otherwise the first test that needs it would start pip, and fail unless it is marked `process`.
    Which test is the first depends on the order, and on what the machine has cached before.
    """
    session.config.add_cleanup(warm_start.stop)
    # The tests of `ipfs/` also run without the rest of dpip.
    with contextlib.suppress(ModuleNotFoundError):
        from dpip.base.pip.indexes import public_index

        public_index()


@pytest.fixture(autouse=True)
def private_environment(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Give each test a data directory of its own, and a cache for pip."""
    # Fixtures of a module set these for their own node. Others, as for a bucket, are for the test.
    for name in private_home.settings(keep_index=_is_outside_run(request.config)):
        if name.startswith(("DPIP_", "PIP_", "UV_", "PDM_", "POETRY_")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "dpip-home"))
    # Without an active environment, dpip uses the pip on PATH, which must not be the machine's.
    monkeypatch.setenv("PATH", sysconfig.get_path("scripts"), prepend=os.pathsep)
    monkeypatch.setenv("PIP_CACHE_DIR", str(tmp_path / "pip-cache"))
    monkeypatch.setenv("PIP_DISABLE_PIP_VERSION_CHECK", "1")


@pytest.fixture(autouse=True)
def forked_nodes(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a command inside the test's process fork the node that it starts."""
    if _may_start_processes and not request.node.get_closest_marker("unforked"):
        # The tests of `ipfs/` also run without the rest of dpip.
        with contextlib.suppress(ModuleNotFoundError):
            from dpip.client.node import control

            monkeypatch.setattr(control, "_RUN_ARGUMENTS", warm_start.NODE_ARGUMENTS)


@pytest.fixture(autouse=True)
def no_node_is_left(tmp_path: Path) -> Iterator[None]:
    """Stop the node that a command of the test has started for itself."""
    yield
    # Not imported above: the tests of `ipfs/` also run without the rest of dpip.
    if not (tmp_path / "dpip-home" / "node.json").is_file():
        return
    from dpip.base.system.processes import request_stop
    from dpip.ipc.process import read_record

    found = read_record(tmp_path / "dpip-home")
    if found is not None and found.variables is not None:
        request_stop(found.pid)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, Any, Any]:
    """Remember which peers were missing, so that the end of the run can name them."""
    report: Any = yield
    if report.skipped and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2]
        if programs.SKIP_PREFIX in reason:
            report.user_properties.append(("missing", reason.split(programs.SKIP_PREFIX)[1]))
    return report


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """List what was not there, by name."""
    missing: dict[str, int] = {}
    for report in terminalreporter.stats.get("skipped", []):
        for key, name in getattr(report, "user_properties", []):
            if key == "missing":
                missing[name] = missing.get(name, 0) + 1
    for name, count in sorted(missing.items()):
        terminalreporter.write_line(f"not tested here, missing: {name} ({count} tests)")
