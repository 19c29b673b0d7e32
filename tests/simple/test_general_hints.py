"""Only a hint that knows of no particular cause may be replaced by better advice."""

import importlib
from collections.abc import Iterator

from dpip.simple.repository import NoResponse, UpstreamUnavailable


def subclasses_of(kind: type[UpstreamUnavailable]) -> Iterator[type[UpstreamUnavailable]]:
    for subclass in kind.__subclasses__():
        yield subclass
        yield from subclasses_of(subclass)


def test_a_given_hint_is_not_general_whatever_its_words_are() -> None:
    outage = NoResponse("the index does not respond")
    assert outage.has_general_hint
    assert not outage.with_hint(outage.hint).has_general_hint
    assert not NoResponse(outage.message, hint=outage.hint).has_general_hint


def test_an_outage_with_advice_of_its_own_says_so() -> None:
    importlib.import_module("dpip.compose")  # It brings the errors of all features.
    with_advice = [
        kind for kind in subclasses_of(UpstreamUnavailable) if "default_hint" in vars(kind)
    ]
    assert [kind for kind in with_advice if kind.has_general_hint] == [NoResponse]
