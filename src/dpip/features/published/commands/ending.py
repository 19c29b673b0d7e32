"""End an index of one's own, for `dpip index remove` and `dpip ipfs key rm`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.cli.questions import require_consent
from dpip.features.published import own_index
from dpip.home import Home

if TYPE_CHECKING:
    import argparse

    from dpip.settings import Settings


def end_if_published(settings: Settings, name: str, args: argparse.Namespace) -> bool:
    """Ask, and stop publishing under an IPNS name; return False if the home does not do that."""
    if name not in Home(settings.home).published_names():
        return False
    require_consent(
        args,
        f"this node publishes the index {name}. If that ends, followers get no more updates,"
        " and newcomers cannot use the name once its record has expired",
        "End the index?",
    )
    # First, or a sync that is running would publish it again.
    for stop_publishing in args.command_table.before_index_ends():
        stop_publishing(settings, name)
    own_index.end(settings, name)
    return True
