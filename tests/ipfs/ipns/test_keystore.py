"""Key store with concurrent access."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from dpip.ipfs.errors import InvalidArgument, NotFound
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.ipns.keystore import SELF, Keystore


def test_a_copy_with_another_kind_of_name_is_no_key(tmp_path: Path) -> None:
    keys = Keystore(tmp_path)
    keys.get(SELF)
    (tmp_path / "self copy.pem").write_bytes((tmp_path / "self.pem").read_bytes())
    assert [name for name, _ in keys] == [SELF]


def test_concurrent_first_use_creates_one_key(tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as threads:
        found = [threads.submit(Keystore(tmp_path).get, SELF) for _ in range(8)]
        names = {key.result().name for key in found}
    assert names == {Keystore(tmp_path).get(SELF).name}
    assert [path.name for path in tmp_path.iterdir()] == ["self.pem"]
    assert os.name != "posix" or (tmp_path / "self.pem").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("links", [True, False])
def test_existing_key_is_not_overwritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, links: bool
) -> None:
    def refuse(path: Path, target: Path) -> None:
        raise PermissionError(f"{path}: no links to {target} here")

    if not links:
        monkeypatch.setattr("os.link", refuse)
    keys = Keystore(tmp_path)
    first = keys.generate("one")
    with pytest.raises(InvalidArgument):
        keys.put("one", PrivateKey.generate())
    assert keys.get("one").name == first.name
    assert keys.find(first.name.encode("k")).name == first.name
    keys.remove("one")
    with pytest.raises(NotFound):
        keys.get("one")
