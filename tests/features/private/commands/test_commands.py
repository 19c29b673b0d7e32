"""`dpip private`: tokens, and the log."""

from __future__ import annotations

import hashlib
import json
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from dpip.__main__ import main
from dpip.features.private.packages import PrivatePackages
from dpip.simple.archive_metadata import Distribution
from dpip.simple.names import version_in
from dpip.simple.upload import Upload
from dpip.store.databases import Databases


def test_a_token_can_expire(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    command = ["private", "token", "add", "ci", "--json"]
    for argv, length in ((["--expires", "30d"], timedelta(days=30)), ([], None)):
        assert main([*command, *argv]) == 0
        made = json.loads(capsys.readouterr().out)
        created, expires = (made[name] for name in ("created", "expires"))
        if length is None:
            assert expires is None
        else:
            assert datetime.fromisoformat(expires) - datetime.fromisoformat(created) == length
    for wrong in ("30", "0d", "-1d", "99999w", "soon"):
        with pytest.raises(SystemExit):
            main([*command, f"--expires={wrong}"])


def test_a_token_is_removed_by_name_or_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))

    def token(*argv: str) -> int:
        return main(["private", "token", *argv])

    for name in ("ci", "ci", "alice"):
        assert token("add", name, "--json") == 0
    first, second, alice = map(json.loads, capsys.readouterr().out.splitlines())
    assert token("remove", "ci") == 2
    assert second["id"] in capsys.readouterr().err
    assert token("remove", first["id"]) == 0
    assert token("remove", "ci") == 0
    assert token("remove", "ci") != 0
    assert "no token has the name or ID 'ci'" in capsys.readouterr().err
    assert token("list", "--json") == 0
    assert [each["id"] for each in json.loads(capsys.readouterr().out)] == [alice["id"]]


def test_the_log_names_who_uploaded_yanked_and_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    monkeypatch.setenv("LOGNAME", "carol")
    with Databases(tmp_path) as databases:
        for name in ("tool", "other"):
            made = Distribution(f"{name}-1.tar.gz", name, "1", False, b"", None)
            PrivatePackages(databases.state).add_file(
                Upload(made, tmp_path, 1, hashlib.sha256(name.encode()).hexdigest(), "ci"),
                "2020-01-01T00:00:00Z",
            )
    for argv in (["yank", "--reason", "leaks"], ["yank", "--undo"], ["delete"]):
        assert main(["private", *argv, "tool-1.tar.gz"]) == 0
    assert main(["private", "log", "Tool"]) == 0
    assert [line.split("  ", 1)[1] for line in capsys.readouterr().out.splitlines()] == [
        "upload  tool-1.tar.gz  by ci",
        "yank  tool-1.tar.gz  by carol: leaks",
        "unyank  tool-1.tar.gz  by carol",
        "delete  tool-1.tar.gz  by carol",
    ]


def test_a_release_is_yanked_with_all_its_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    wheel, sdist = "acme_core-1.1.0-py3-none-any.whl", "acme_core-1.1.0.tar.gz"
    others = [f"acme_core-{version}.tar.gz" for version in ("1.0.0", "1.1.0+patched")]
    with Databases(tmp_path) as databases:
        for name in (wheel, sdist, *others):
            made = Distribution(name, "acme-core", version_in(name), name == wheel, b"", None)
            PrivatePackages(databases.state).add_file(
                Upload(made, tmp_path, 1, hashlib.sha256(name.encode()).hexdigest(), "ci"),
                "2020-01-01T00:00:00Z",
            )

    def after(*argv: str) -> tuple[set[str], str]:
        """Return the yanked files, and what the command has said."""
        assert main(["private", *argv]) == 0
        said = capsys.readouterr().err
        assert main(["private", "list", "--json"]) == 0
        rows = json.loads(capsys.readouterr().out)
        return {row["filename"] for row in rows if row["yanked"] is not None}, said

    yanked, said = after("yank", wheel)
    assert yanked == {wheel}
    assert f"warning: installers can still choose acme-core==1.1.0, from {sdist}" in said
    assert "`dpip private yank acme-core==1.1.0`" in said
    assert after("yank", sdist) == ({wheel, sdist}, f"Yanked {sdist}\n")
    both = f"{wheel}, {sdist}\n"
    assert after("yank", "--undo", "acme-core==1.1.0") == (set(), f"Unyanked {both}")
    yanked, said = after("yank", "Acme_Core==1.1", "--reason", "broken")
    assert (yanked, said) == ({wheel, sdist}, f"Yanked {both}")
    assert "already yanked" in after("yank", "acme-core==1.1.0", "--reason", "broken")[1]
    assert main(["private", "yank", "acme-core==3"]) != 0
    assert "private release 'acme-core==3' not found" in capsys.readouterr().err
