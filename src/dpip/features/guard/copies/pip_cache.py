"""Keeps pip from using its own cache to install a file that the user has blocked.

Blocks are enforced by the node. But for a direct URL or a pylock.toml, pip reads no project page,
and with the file in its cache it makes no request at all. The command cannot simply be refused,
because a marker may exclude that file. So `tool_runs.py` gives pip an empty cache for this one
command. If pip needs the file, it then has to ask the node, which refuses it.

The node also says which files are blocked. Each URL is described to it as a `Copy` (`copies.py`).
"""

from __future__ import annotations

import contextlib
import tempfile
from typing import TYPE_CHECKING

from dpip.client.command.named_files import named_files
from dpip.features.guard.copies.copies import Fault, NodeJudge, url_copy
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.client.command.command_files import ToolCommand
    from dpip.client.run.tool_additions import ToolRun
    from dpip.ipc.admin import Admin


@contextlib.contextmanager
def empty_cache_if_blocked(run: ToolRun, admin: Admin) -> Iterator[None]:
    """Give pip an empty cache if the command names a blocked file. Raises the node's errors."""
    # uv does not use pip's cache, so it should not wait for a check of all files in its lock.
    if run.command.tool is UV or not _names_blocked_file(run.command, NodeJudge(admin)):
        yield
        return
    with tempfile.TemporaryDirectory(prefix="dpip-", ignore_cleanup_errors=True) as folder:
        run.variables["PIP_CACHE_DIR"] = folder
        yield


def _names_blocked_file(command: ToolCommand, judge: NodeJudge) -> bool:
    """Return whether a URL in a command's arguments, requirements or locks may be blocked."""
    downloads = named_files(command).urls_and_hashes()
    copies = [url_copy(url, sha256) for url, sha256 in downloads]
    if not copies:
        return False
    # A lock may have thousands of files. So the node is first asked which projects have any block.
    suspects = judge.suspects({copy.project for copy in copies if copy.project})
    # `suspects.hashes` are blocked hashes of no certain project. Any URL for which the command
    # gives no hash may have one of them.
    if suspects.hashes and any(not sha256 or sha256 in suspects.hashes for _, sha256 in downloads):
        return True
    judgements = judge.forbidden([copy for copy in copies if copy.project in suspects.names])
    return any(judgement.fault is Fault.BLOCKED for judgement in judgements)
