"""After `dpip setup`, a current uv prints nothing new, and an old one has a way to work."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest
from tests.cli.commands.new_user import PROJECT, in_new_shell, index, run, user
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.warm_start import DPIP

__all__ = ["index", "user"]  # fixtures
pytestmark = [pytest.mark.process, pytest.mark.usefixtures("user")]
VARIABLE = "UV_PREVIEW_FEATURES"
SHOW = ("printenv", VARIABLE)
CACHE_NOTE = "uv will not find what it has cached without dpip: before a trip, run `dpip prefetch`"


def path_with_old_uv(user: Path) -> str:
    (old := user / "old" / "uv").parent.mkdir()
    old.write_text("#!/bin/sh\necho uv 0.11.0\n")
    old.chmod(0o755)
    return os.pathsep.join([os.environ["PATH"], str(old.parent)])


def test_uv_is_quiet_and_dpip_run_removes_the_feature(monkeypatch: pytest.MonkeyPatch) -> None:
    said = dpip("setup").stdout
    assert CACHE_NOTE in said
    assert "experimental" not in said
    Path("pyproject.toml").write_text(PROJECT)
    assert "warning" not in in_new_shell("uv", "sync").stderr
    for uv in (["uv"], [*DPIP, "run", "--", "uv"]):
        done = in_new_shell(*uv, "run", "python", "-c", "import demo")
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert in_new_shell(*DPIP, "run", "--", *SHOW).returncode == 1
    for own in ("pylock", "proxy-index,pylock"):
        monkeypatch.setenv(VARIABLE, own)
        assert in_new_shell(*DPIP, "run", "--", *SHOW).stdout == f"{own}\n"
    monkeypatch.delenv(VARIABLE)
    assert f"`unset UV_PROXY_INDEX {VARIABLE}`" in in_new_shell(*DPIP, "setup", "--undo").stdout


@pytest.mark.full_except("fish")
@pytest.mark.parametrize("shell", ["sh -u", "bash -u", "zsh -u", "fish"])
def test_a_shell_adds_the_feature_once_to_the_users_own(user: Path, shell: str) -> None:
    if shutil.which(shell.partition(" ")[0]) is None:
        pytest.skip(f"{shell} is not installed")
    assert dpip("setup").returncode == 0
    load = f"{'source' if shell == 'fish' else '.'} {user}/.config/uv/dpip.sh"
    for own, expected in [
        ([], "proxy-index"),
        ([f"{VARIABLE}="], "proxy-index"),
        ([f"{VARIABLE}=pylock,format"], "pylock,format,proxy-index"),
        ([f"{VARIABLE}=proxy-index,pylock"], "proxy-index,pylock"),
    ]:
        done = run("env", *own, *shell.split(), "-c", f"{load}; {load}; printenv {VARIABLE}")
        assert (done.stdout, done.stderr) == (f"{expected}\n", "")


def test_a_value_that_a_startup_file_sets_gets_the_feature_too(user: Path) -> None:
    profile, text = user / ".profile", f"export {VARIABLE}=pylock\n"
    profile.write_text(text)
    for _ in range(2):
        assert dpip("setup").returncode == 0
        assert in_new_shell(*SHOW).stdout == "pylock,proxy-index\n"
        assert profile.read_text().count("if test -f") == 2
    assert in_new_shell(*DPIP, "doctor").returncode == 0
    assert dpip("setup", "--undo").returncode == 0
    assert profile.read_text() == text


def test_an_old_uv_is_named_and_the_feature_left_out(user: Path) -> None:
    path, error = path_with_old_uv(user), "invalid value 'proxy-index' for '--preview-features'"
    assert dpip("setup").returncode == 0
    doctor = in_new_shell("env", f"PATH={path}", *DPIP, "doctor").stdout
    assert f'uv 0.11.0 at {user}/old/uv may stop with "{error}"' in doctor
    assert "`dpip setup --uv compatible`" in doctor

    assert "uv will warn that proxy indexes are experimental" in dpip("setup", PATH=path).stdout
    assert in_new_shell(*SHOW).returncode == 1
    assert error not in in_new_shell("env", f"PATH={path}", *DPIP, "doctor").stdout


def test_preview_features_in_a_file_of_uv_stay_in_force() -> None:
    Path("uv.toml").write_text('preview-features = ["pylock"]\n')
    assert f"ignores preview-features in {Path.cwd()}/uv.toml" in dpip("setup").stdout
    assert "Pylock" in in_new_shell("uv", "cache", "dir", "--show-settings").stdout


def test_the_choice_to_leave_the_feature_out_lasts(tmp_path: Path) -> None:
    assert dpip("setup", "--uv", "compatible").returncode == 0
    assert json.loads(dpip("setup", "--json").stdout)["uv"]["way"] == "compatible"
    server = tmp_path / "server"
    with FixtureIndex() as other, node(server, "--index-url", other.url, port=0):
        assert CACHE_NOTE in dpip("join", dpip("invite", "--home", str(server)).stdout).stdout
        assert in_new_shell(*SHOW).returncode == 1
        assert dpip("leave").returncode == 0
    assert in_new_shell(*SHOW).returncode == 1
    assert "dpip=" in in_new_shell("printenv", "UV_PROXY_INDEX").stdout
    assert dpip("setup", "--uv", "variables").returncode == 0
    assert in_new_shell(*SHOW).stdout == "proxy-index\n"
