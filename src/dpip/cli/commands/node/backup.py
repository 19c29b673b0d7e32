"""`dpip node backup` and `dpip node restore`: copy a home to a tar file, and back."""

from __future__ import annotations

import json
import shlex
import sys
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from dpip.base.files import output
from dpip.base.system.processes import sigterm_as_interrupt
from dpip.base.units import counted, format_size
from dpip.cli.output import Progress, print_result
from dpip.store.backup import backup, is_backup, restore
from dpip.store.checks.home_check import REPAIR_HINT
from dpip.store.state.restores import RESUME_HINT, WAITING

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

    from dpip.cli.additions import CommandTable
    from dpip.store.backup import Manifest
    from dpip.store.state.state import TokenName


def run_backup(home: Path, args: argparse.Namespace) -> int:
    """Write a backup, and say what it lacks; returns the exit code."""
    if args.file.is_file():
        output.check_replaceable(args.file, "a backup", lambda: is_backup(args.file))
    with sigterm_as_interrupt(), Progress("backing up", unit="B") as progress:
        manifest = backup(home, args.file, packages_only=args.packages_only, progress=progress.show)
    if manifest.left_out:
        sys.stderr.write(
            f"warning: left out {counted(len(manifest.left_out), 'damaged file')} of the cache,"
            f" such as {manifest.left_out[0]}\nhint: run `dpip store verify --repair`\n"
        )
    _warn_of_losses(manifest)
    text = f"Wrote {args.file}: {_amount(manifest)}"
    output.report(args.file, json.dumps(_facts(manifest)) if args.json else text)
    # A scheduler must notice this before it drops the last backup that has the upload.
    return int(bool(manifest.lost_uploads))


def run_restore(home: Path, args: argparse.Namespace) -> int:
    """Restore a backup, and say what has gone back in time; returns the exit code."""
    with Progress("restoring", unit="B") as progress:
        restored = restore(args.file, home, progress.show)
    command_table: CommandTable = args.command_table
    command_table.team_pins().share_all(home)
    manifest = restored.manifest
    facts = {
        **_facts(manifest),
        "tokens": [token._asdict() for token in restored.tokens],
        "trust_rules": restored.trust_rules,
        "team_waits": restored.team_waits,
    }
    print_result(
        facts,
        f"Restored {home}: {_amount(manifest)}",
        f"The backup was made on {manifest.created:%Y-%m-%d at %H:%M} UTC.",
        *_token_lines(restored.tokens),
        *_trust_lines(restored.trust_rules),
        as_json=args.json,
    )
    _warn_of_losses(manifest)
    if restored.team_waits:
        # This may be a trial beside the real server, which those commands would ask.
        where = f", both with `--home {shlex.quote(str(home))}`" if args.home else ""
        sys.stderr.write(f"warning: {WAITING}\nhint: {RESUME_HINT}{where}\n")
    return 0


def _token_lines(tokens: list[TokenName]) -> list[str]:
    if not tokens:
        return []
    return [
        "These tokens are valid again, even if you have revoked them since:",
        *(f"  {token.id}  {token.name}" for token in tokens),
        "Revoke one with `dpip private token remove NAME`, before you start the node.",
    ]


def _trust_lines(names: list[str]) -> list[str]:
    if not names:
        return []
    return [
        f"These trust rules apply again, even if you have removed them since: {', '.join(names)}",
        "Repeat each later `dpip private trust remove` and `dpip team remove`.",
    ]


def _warn_of_losses(manifest: Manifest) -> None:
    for loss in manifest.lost_uploads:
        sys.stderr.write(f"warning: the backup lacks {loss}\n")
    if manifest.lost_uploads:
        sys.stderr.write(f"hint: {REPAIR_HINT}\n")


def _amount(manifest: Manifest) -> str:
    return f"{counted(len(manifest.files), 'file')}, {format_size(manifest.files.size)}"


def _facts(manifest: Manifest) -> dict[str, Any]:
    return {
        "files": len(manifest.files),
        "bytes": manifest.files.size,
        "created": manifest.created.isoformat(),
        "lost_uploads": [asdict(loss) for loss in manifest.lost_uploads],
        "left_out": manifest.left_out,
    }
