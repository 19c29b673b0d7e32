"""Which wheels a packed program takes for a Python."""

import pytest

from dpip.installer.compatibility import Interpreter, PlatformTag


@pytest.mark.parametrize(
    ("abis", "takers"),
    [("abi3", ["cp316"]), ("abi3t", ["cp316t"]), ("abi3.abi3t", ["cp316", "cp316t"])],
)
def test_each_build_of_python_has_its_stable_abi(abis: str, takers: list[str]) -> None:
    windows = PlatformTag.parse("win_amd64")
    pythons = [Interpreter((3, 16), abi, windows, {}) for abi in ("cp316", "cp316t")]
    tag = f"cp315-{abis}-win_amd64"
    assert [python.abi for python in pythons if python.supports(tag)] == takers
