"""The extra `config` stays out of the way of those who do not use it."""

from __future__ import annotations

import subprocess
import sys

CORE = "koinode, koinode.core, koinode.ext, koinode.protocol, koinode.server, koinode.types"
HEAVY = "{'aiohttp', 'fastapi', 'pydantic', 'pydantic_settings', 'ruamel', 'structlog', 'uvicorn'}"


def test_core_does_not_import_the_extra() -> None:
    program = f"import sys, {CORE}; print(sorted({HEAVY} & sys.modules.keys()))"
    found = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )
    assert found.stdout == "[]\n", found.stderr


def test_missing_extra_shows_install_hint() -> None:
    program = "import sys; sys.modules['pydantic'] = None; from koinode.core import FullNode"
    found = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )
    assert "pip install './koinode[config]'" in found.stderr


def test_packages_for_koi_net_run_unchanged() -> None:
    program = """
import koinode.aliases
import koi_net.components.interfaces
from koi_net import NodeInterface
from koi_net.core import FullNode
from rid_lib import RID
from rid_lib.core import ORN
from rid_lib.types import SlackUser

import koinode.core, koinode.types
assert FullNode is koinode.core.FullNode and SlackUser is koinode.types.SlackUser
assert koi_net.components.interfaces is koinode.components.interfaces
assert koinode.types.__spec__.name == "koinode.types"
assert RID.from_string("orn:unknown.type:a").reference == "a"
try:
    import koi_net.no_such_module
except ModuleNotFoundError as error:
    print(error)
"""
    command = [sys.executable, "-W", "error", "-c", program]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    assert found.stdout == "No module named 'koi_net.no_such_module'\n", found.stderr
