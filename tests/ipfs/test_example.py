"""The example with which the library opens."""

from __future__ import annotations

import doctest

import pytest

import dpip.ipfs


def test_the_example_prints_what_it_says() -> None:
    failed, attempted = doctest.testmod(dpip.ipfs)
    assert attempted
    assert not failed


@pytest.mark.parametrize("name", dpip.ipfs.__all__)
def test_each_name_is_imported_on_first_use(name: str) -> None:
    assert hasattr(dpip.ipfs, name)
