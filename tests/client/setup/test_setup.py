"""`dpip setup` changes pip's file only if the user's other settings keep their meaning."""

from pathlib import Path

import pytest

from dpip.client.setup.setup import UvConfigMethod, changes


@pytest.mark.process
@pytest.mark.parametrize(
    ("text", "is_edited"),
    [
        ("[global]\nrequire-hashes = true\ntrusted_host =\n  a\n  b\n", True),
        ("[global]\n  require-hashes = true\n", False),
        ("[global]  # company\ntimeout = 60\n", False),
        ("[global]\ntimeout = 60\ntrusted-host =\n  a\n# old\n  b\n", False),
    ],
)
def test_a_pip_conf_keeps_its_meaning(text: str, is_edited: bool, tmp_path: Path) -> None:
    (tmp_path / "pip").mkdir()
    (tmp_path / "pip/pip.conf").write_text(text)
    environ = {"XDG_CONFIG_HOME": str(tmp_path), "HOME": str(tmp_path)}
    planned = changes(
        "user", environ, "http://127.0.0.1:4747", indexes={}, uv_method=UvConfigMethod.VARIABLES
    )
    of_pip = next(planned)
    assert (of_pip.path is not None, "safely" in of_pip.reason) == (is_edited, not is_edited)
