"""The choice between the fast path and pip, and the fast path through a node."""

from __future__ import annotations

import contextlib
import os
import shutil
import venv
from pathlib import Path

import pytest
from tests.attacks.uploading import upload
from tests.features.install.test_like_pip import project_files
from tests.node.nodes import dpip, node
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.features.install.decision import check_environment, check_options
from dpip.features.install.environment import PipFacts, PythonFacts
from dpip.features.install.options import FallbackToPip, parse_arguments, with_settings
from dpip.node.deleted_files import WHY_DELETED


@pytest.mark.parametrize(
    ("line", "settings", "reason"),
    [
        ("install -qUr a.txt -c b.txt --pre lamp[red] --timeout=5", {}, ""),
        ("download lamp -d out", {"root-user-action": "ignore", "version": "1"}, ""),
        ("install lamp", {"user": "no"}, ""),
        ("install lamp", {"user": "yes"}, "the setting user"),
        ("install lamp", {"new-in-pip": "no"}, "the setting new-in-pip"),
        ("install lamp", {"pre": "perhaps"}, "the setting pre"),
        ("download lamp", {"platform": "win32"}, "the setting platform"),
        ("install lamp --new-in-pip", {}, "does not know the option --new-in-pip"),
        ("install lamp --upgr", {}, "does not know the option --upgr"),
        ("install lamp --force-reinstall", {}, "--force-reinstall"),
        ("install lamp -t folder", {}, "--target"),
        ("install lamp -d folder", {}, "--dest"),
        ("install lamp --timeout soon", {}, "this value of --timeout"),
        ("install lamp -r", {}, "-r is not used"),
    ],
)
def test_only_known_options_are_handled(line: str, settings: dict[str, str], reason: str) -> None:
    def check() -> None:
        check_options(with_settings(parse_arguments(line.split()), [settings]))

    if reason:
        with pytest.raises(FallbackToPip, match=reason):
            check()
    else:
        check()


@pytest.mark.parametrize(
    ("version", "is_known"),
    [("22.3.1", False), ("23.0", True), ("26.3.9", True), ("26.4.dev0", False), ("26.10", False)],
)
def test_only_the_pips_that_were_compared_are_handled(version: str, *, is_known: bool) -> None:
    pip = PipFacts(version, "", "", [], {}, [], [], "")
    python = PythonFacts("", (3, 12, 0), "", [], {}, None, None, pip)
    refusal = pytest.raises(FallbackToPip, match=f"does not know pip {version}")
    with contextlib.nullcontext() if is_known else refusal:
        check_environment(parse_arguments(["download", "lamp"]), python, pip)


class Installs:
    """Runs `dpip install` through a node, for an environment without pip, as from `uv venv`."""

    def __init__(self, folder: Path, index: FixtureIndex) -> None:
        self._venv = folder / "venv"
        self._variables = {"VIRTUAL_ENV": str(self._venv), "DPIP_PORT": "0"}
        self._variables |= dict.fromkeys(("PIP_INDEX_URL", "DPIP_INDEX_URL"), index.url)

    def again(self, *argv: str) -> str:
        """Return the output of an install into the environment as it is."""
        done = dpip("install", "-v", *argv, **self._variables)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    def without_pip(self, *argv: str) -> str:
        """Return the output of an install into a new environment, which dpip must do itself."""
        shutil.rmtree(self._venv, ignore_errors=True)
        venv.create(self._venv, symlinks=True)
        output = self.again(*argv)
        assert "dpip has done the job" in output, output
        return output


@pytest.mark.process
def test_a_file_that_is_named_by_its_hash_installs_after_its_index_has_deleted_it(
    tmp_path: Path,
) -> None:
    lamp, hashed, lock = wheel("lamp", "1.0"), tmp_path / "hashed.txt", tmp_path / "pylock.toml"
    with FixtureIndex() as index:
        index.add("lamp", lamp, wheel("lamp", "2.0"))
        url, installs = f"{index.origin}/packages/{lamp.filename}", Installs(tmp_path, index)
        hashed.write_text(f"lamp==1.0 --hash=sha256:{lamp.sha256}")
        lock.write_text(
            'lock-version = "1.0"\ncreated-by = "hand"\n[[packages]]\nname = "lamp"\n'
            f'version = "1.0"\nwheels = [{{url = "{url}", hashes = {{sha256 = "{lamp.sha256}"}}}}]'
        )
        assert WHY_DELETED not in installs.without_pip("-r", str(hashed))
        index.projects["lamp"].remove(lamp)
        for argv in (["-r", str(hashed)], ["-r", str(lock)]):
            assert WHY_DELETED in installs.without_pip(*argv)
        assert "installed lamp-1.0" in installs.without_pip(f"lamp @ {url}#sha256={lamp.sha256}")


@pytest.mark.process
def test_a_home_with_private_packages_takes_the_fast_path(tmp_path: Path) -> None:
    home = Path(os.environ["DPIP_HOME"])
    with FixtureIndex() as index, node(home, "--index-url", index.url) as running:
        index.add("lamp", wheel("lamp", "1.0"))
        token = dpip("private", "token", "add", "ci").stdout.strip()
        assert upload(running, token, wheel("room", "1.0", requires=["lamp"])) == 200
        index.add("room", wheel("room", "9.0"))  # a stranger's
        asked = index.count("/simple/room/")
        assert "installed lamp-1.0 room-1.0" in Installs(tmp_path, index).without_pip("room")
        assert index.count("/simple/room/") == asked


@pytest.mark.full
@pytest.mark.process
def test_pip_replaces_an_editable_project_that_dpip_has_installed(tmp_path: Path) -> None:
    (tmp_path / "room").mkdir()
    for name, data in project_files(wheel("room", "1.0", requires=["lamp"])).items():
        (tmp_path / "room" / name).write_bytes(data)
    argv = ["-e", str(tmp_path / "room"), "--no-build-isolation"]
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        installs = Installs(tmp_path, index)
        assert "Successfully installed lamp-1.0 room-1.0" in installs.without_pip(*argv)
        output = installs.again(*argv)
    assert "pip does the job: a project from a path or a URL is installed already" in output
    assert "Successfully uninstalled room-1.0" in output
    assert "Successfully installed room-1.0" in output


@pytest.mark.process
def test_both_ways_go_through_the_node_and_obey_its_rules(tmp_path: Path) -> None:
    def install(*argv: str, **more: str) -> tuple[str, str]:
        venv.create(tmp_path / "venv", clear=True, symlinks=True)
        variables = {"VIRTUAL_ENV": str(tmp_path / "venv"), "PIP_INDEX_URL": index.url, **more}
        done = dpip("install", "-v", *argv, DPIP_PORT="0", **variables)
        installers = tmp_path.glob("venv/lib/*/site-packages/lamp-*/INSTALLER")
        return done.stdout + done.stderr, "".join(path.read_text() for path in installers)

    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
        output, installer = install("lamp")
        assert installer == "dpip\n", output
        assert "Successfully installed lamp-2.0" in output
        assert "dpip: dpip has done the job" in output
        output, installer = install("lamp", "--use-pip")
        assert installer == "pip\n"
        assert "dpip: pip does the job: --use-pip" in output
        assert install("lamp", DPIP_USE_PIP="1")[1] == "pip\n"
        downloads = [each.path for each in index.requests if each.path.endswith(".whl")]
        assert downloads == ["/packages/lamp-2.0-py3-none-any.whl"]

        assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
        output, installer = install("lamp")
        assert ("Successfully installed lamp-1.0" in output, installer) == (True, "dpip\n")
        output, installer = install("lamp==2.0")
        assert ("steals" in output, installer) == (True, "")
