"""How a private name gets the same answer as an unknown one, for a caller who is no reader.

What an unknown name gets depends on the host: 404, 403, a redirect, an empty page, or an error
during an outage, each after some time. No fixed answer could match all of that. So the node does
what it would do for an unknown name, but with a *decoy*, a random name that stands for the private
one. Afterwards it puts the requested name back into the answer. No host hears the private name.
"""

from __future__ import annotations

import contextlib
import hmac
import secrets
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.simple.page import StepReason

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.simple.page import Page

_KEY = secrets.token_bytes(16)


def decoy_for(name: str) -> str:
    """Return a project name that does not exist.

    It is always the same for a name, so that the node caches its absence, as for any unknown name.
    """
    return hmac.digest(_KEY, name.encode(), "sha256").hex()


@contextlib.contextmanager
def renaming_errors(decoy: str, requested: str) -> Iterator[None]:
    """Raise the errors of the block with the `requested` name in place of a decoy."""
    try:
        yield
    except DpipError as error:
        # A copy, because the cache gives the same error to all clients that wait for a page.
        raise error.renamed(decoy, requested) from error.__cause__


def renamed_page(page: Page, name: str) -> Page:
    """Return a decoy's page under a name. Some indexes have an empty page for any name."""
    if page.name == name:
        return page
    why = StepReason("decoy", "the page stands in for that of a private name")
    return replace(page.filtered(lambda project: replace(project, name=name), name, why), name=name)
