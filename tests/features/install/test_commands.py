"""The choice between the fast path and pip, and the fast path through a node."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest
from tests.attacks.uploading import upload
from tests.features.install.installs import Installs
from tests.features.install.oracle import TARGETS
from tests.features.install.sides import mounted, whole_python
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import dpip, node
from tests.lib.timeouts import expiring
from tests.lib.wheels import noise, wheel

from dpip.base.timeouts import VARIABLE
from dpip.features.install.pip_command import known_pips
from dpip.features.install.pip_command.decision import check_options, must_revalidate_pages
from dpip.features.install.pip_command.environment import PipFacts
from dpip.features.install.pip_command.options import FallbackToPip, parse_arguments, with_settings
from dpip.home import Home
from dpip.settings import find_home
from dpip.store.catalog.tombstones import WHY_DELETED

OWN_PIP = Path(sysconfig.get_path("purelib"), "pip")


@pytest.mark.parametrize(
    ("line", "settings", "reason"),
    [
        ("install -qUr a.txt -c b.txt --pre lamp[red] --timeout=5", {}, ""),
        ("install -q-pre lamp", {}, "does not know the option -q-"),
        ("install --pre=1 lamp", {}, "--pre takes no value"),
        ("install -- lamp", {}, "does not know the option --"),
        ("download lamp -d out", {"root-user-action": "ignore", "version": "1"}, ""),
        ("install lamp", {"user": "no"}, ""),
        ("install lamp", {"dry-run": "yes"}, "the setting dry-run"),
        ("install lamp", {"new-in-pip": "no"}, "the setting new-in-pip"),
        ("install lamp", {"pre": "perhaps"}, "the setting pre"),
        ("download lamp", {"platform": "win32"}, "the setting platform"),
        ("install lamp --new-in-pip", {}, "does not know the option --new-in-pip"),
        ("install lamp --upgr", {}, "does not know the option --upgr"),
        ("install lamp --force-reinstall -t folder", {}, ""),
        ("install lamp --root folder", {}, "--root"),
        ("install lamp -d folder", {}, "does not know the option -d"),
        ("install lamp --timeout soon", {}, "this value of --timeout"),
        ("install lamp -r", {}, "-r needs a value"),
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
    ("version", "change", "is_known"),
    [
        ("22.3.1", ("", ""), False),
        ("23.0", ("", ""), True),
        ("27.0", ("", ""), True),
        ("27.3.1", ("default=15", "default=30"), True),
        ("28.0", ("", ""), False),
        ("27.0", ('default="only-if-needed"', 'default="eager"'), False),
        ("27.0", ('dest="uploaded_prior_to",', 'dest="uploaded_prior_to", default="P3D",'), False),
        ("27.0", ("script_template", "other_template"), False),
        ("27.0", ("%(func)s", "%(function)s"), False),
    ],
)
def test_a_newer_pip_is_accepted_for_a_year_unless_it_has_changed(
    tmp_path: Path, version: str, change: tuple[str, str], *, is_known: bool
) -> None:
    for module in ("cli/cmdoptions.py", "commands/install.py", "operations/install/wheel.py"):
        copy = tmp_path / "_internal" / module
        copy.parent.mkdir(parents=True)
        copy.write_text((OWN_PIP / "_internal" / module).read_text().replace(*change))
    refusal = pytest.raises(FallbackToPip, match=f"does not know pip {version}")
    with contextlib.nullcontext() if is_known else refusal:
        known_pips.check(PipFacts(version, str(tmp_path), "", [], {}, [], [], "", {}))


def whole_python_with_pip_script(prefix: Path) -> None:
    whole_python(prefix)
    (prefix / "bin/pip").write_text(f"#!{prefix}/bin/python\n")
    (prefix / "bin/pip").chmod(0o755)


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
def test_a_pip_that_is_too_new_is_mentioned_once(tmp_path: Path) -> None:
    venv.create(tmp_path / "venv", symlinks=True)
    pip = shutil.copytree(OWN_PIP, next(tmp_path.glob("venv/lib/*/site-packages")) / "pip")
    variables = {"VIRTUAL_ENV": str(tmp_path / "venv"), "DPIP_PORT": "0"}

    def install_with(version: str) -> tuple[str, bool]:
        with (pip / "__init__.py").open("a") as source:
            source.write(f"__version__ = {version!r}\n")
        done = dpip("install", "--force-reinstall", "lamp", "-i", index.url, **variables)
        return (pip.parent / "lamp-1.0.dist-info/INSTALLER").read_text(), "too new" in done.stderr

    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        assert install_with("27.1") == ("dpip\n", False)
        assert install_with("28.0") == ("pip\n", True)
        assert install_with("28.0") == ("pip\n", False)


@pytest.mark.promise(name="blocks")
@pytest.mark.promise(name="private-names")
@pytest.mark.full_except("venv")
@pytest.mark.process
@pytest.mark.parametrize("target", TARGETS)
def test_blocks_and_private_names_hold_for_each_target(tmp_path: Path, target: str) -> None:
    """Only PATH selects the Python."""
    python = tmp_path / "python"
    if target == "venv":
        venv.create(python, symlinks=True)
    else:
        whole_python_with_pip_script(python)
    with (
        FixtureIndex() as index,
        node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url) as running,
        contextlib.chdir(tmp_path),
    ):
        index.add("lamp", *(wheel("lamp", version) for version in ("1.0", "2.0", "3.0")))
        token = dpip("private", "token", "add", "ci").stdout.strip()
        assert upload(running, token, wheel("room", "1.0", requires=["lamp"])) == 200
        index.add("room", wheel("room", "9.0"))  # a stranger's
        assert dpip("block", "lamp==3.0", "--why", "steals").returncode == 0
        asked = index.count("/simple/room/")
        for wanted in (["room", "lamp==1.0"], ["-U", "room", "lamp"]):
            done = dpip(
                "install", "-v", *TARGETS[target], *wanted, PIP_INDEX_URL=index.url, VIRTUAL_ENV="",
                PATH=f"{python}/bin:{os.environ['PATH']}", PYTHONUSERBASE=str(tmp_path / "saved"),
            )  # fmt: skip
            assert "used the fast path" in done.stderr, done.stderr
        assert index.count("/simple/room/") == asked
        place = tmp_path / "saved" if TARGETS[target] else python
        assert str(place) in dpip("rules", "who-has", "lamp").stdout
    assert "2.0" in next(place.rglob("lamp/__init__.py")).read_text()
    assert "1.0" in next(place.rglob("room/__init__.py")).read_text()


@pytest.mark.full
@pytest.mark.process
def test_the_pip_conf_of_a_python_that_only_path_selects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python = tmp_path / "python"
    whole_python_with_pip_script(python)
    (next(python.glob("lib/*/site-packages")) / "pip").symlink_to(OWN_PIP)
    home = Path(os.environ["DPIP_HOME"])
    monkeypatch.chdir(tmp_path)
    with FixtureIndex() as public, FixtureIndex() as own, node(home, "--index-url", public.url):
        own.add("lamp", wheel("lamp", "1.0"))
        (python / "pip.conf").write_text(f"[global]\nindex-url = {own.url}\n")
        for name in ("PIP_CONFIG_FILE", "VIRTUAL_ENV", "CONDA_PREFIX"):
            monkeypatch.delenv(name, raising=False)
        done = dpip("install", "lamp", PATH=f"{python}/bin", HOME=str(tmp_path))
        assert done.returncode == 0, done.stderr
        assert any(home.rglob("lamp-*.whl")), "it has come through the node"


@pytest.mark.full_except("new")
@pytest.mark.process
@pytest.mark.parametrize("home", ["new", "existing", "in a mount"])
def test_no_cache_dir_leaves_packages_only_in_a_home_that_is_wanted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, home: str
) -> None:
    for name in ("cache", "tmp", *["cache/home"] * (home == "existing")):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "cache/home"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    with FixtureIndex() as index, contextlib.ExitStack() as stack:
        if home == "in a mount":
            stack.enter_context(mounted(tmp_path / "cache", "--bind", str(tmp_path / "cache")))
        stack.callback(dpip, "node", "stop")
        index.add("lamp", wheel("lamp", "1.0"))
        Installs(tmp_path, index).without_pip("--no-cache-dir", "lamp")
        assert any(tmp_path.rglob("*.whl")) == (home != "new")
        assert (tmp_path / "cache/home").exists() == (home != "new")


@pytest.mark.full
@pytest.mark.process
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_while_its_node_starts_leaves_no_temporary_home(
    tmp_path: Path, number: int
) -> None:
    code = (
        "import runpy, signal; from dpip.client.node import control; wait = control._first_line;"
        f"control._first_line = lambda *args: signal.raise_signal({number}) or wait(*args);"
        "runpy.run_module('dpip', run_name='__main__')"
    )
    argv = [sys.executable, "-c", code, "install", "--no-cache-dir", "--no-index", "lamp"]
    variables = {"TMPDIR": str(tmp_path), "DPIP_COOLDOWN": "7 days"}
    command = subprocess.run(argv, env=os.environ | variables, check=False)
    assert command.returncode == 128 + number
    assert not any(tmp_path.glob("dpip-home*"))


@pytest.mark.process
def test_the_help_opens_with_dpips_own_options() -> None:
    text = dpip("install", "--help").stdout
    assert text.startswith("usage: dpip install")
    assert text.index("--use-pip") < text.index("--no-node") < text.index("--force-reinstall")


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
        assert "dpip: used the fast path" in output
        output, installer = install("lamp", "--use-pip")
        assert installer == "pip\n"
        assert "dpip: using pip: --use-pip" in output
        assert install("lamp", DPIP_USE_PIP="1")[1] == "pip\n"
        downloads = [each.path for each in index.requests if each.path.endswith(".whl")]
        assert downloads == ["/packages/lamp-2.0-py3-none-any.whl"]

        assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
        output, installer = install("lamp")
        assert ("Successfully installed lamp-1.0" in output, installer) == (True, "dpip\n")
        output, installer = install("lamp==2.0")
        assert ("steals" in output, installer) == (True, "")


@pytest.mark.process
@pytest.mark.parametrize("has_hashes", [True, False])
def test_a_plain_index_is_asked_for_a_wheel_once(tmp_path: Path, has_hashes: bool) -> None:
    """No sizes, metadata files or ranges, as when `python -m http.server` serves a folder."""
    with FixtureIndex() as index, node(find_home(), "--index-url", index.url):
        index.switches = Switches(json=False, metadata=False, ranges=False, hashes=has_hashes)
        index.add("lamp", wheel("lamp", "1.0", files={"lamp/data": noise(200_000)}))
        installs = Installs(tmp_path, index)
        installs.without_pip("lamp")
        assert index.count("/packages/") == 1
        installs.without_pip("lamp")
        # Without a hash, only the index knows whether the file is still the same.
        assert index.count("/packages/") == (1 if has_hashes else 2)


@pytest.mark.process
def test_rejected_wheels_of_unknown_size_are_not_all_downloaded(tmp_path: Path) -> None:
    with FixtureIndex() as index, node(find_home(), "--index-url", index.url):
        index.switches = Switches(json=False, metadata=False)
        index.add("bulb", wheel("bulb", "1"), wheel("bulb", "2"))
        data = {"lamp/data": noise(500_000)}
        for version, needs in {"1": "bulb==1", "2": "bulb==2", "3": "bulb==2"}.items():
            index.add("lamp", wheel("lamp", version, requires=[needs], files=data))
        assert "lamp-1" in Installs(tmp_path, index).without_pip("bulb==1", "lamp")
        requests = [each for each in index.requests if "lamp-2" in each.path]
        assert requests
        assert all("range" in each.headers for each in requests)


@pytest.mark.parametrize(
    ("pip", "line", "has_rules", "confirms"),
    [
        ("26.3", "install lamp", False, False),
        ("26.2.1", "install lamp", False, True),
        ("26.3", "install lamp", True, True),
        ("26.3", "install lamp --no-cache-dir", False, True),
        ("26.3", "download lamp --refresh-package lamp", False, True),
    ],
)
def test_pages_are_confirmed_if_pip_would_confirm_them(
    pip: str, line: str, *, has_rules: bool, confirms: bool
) -> None:
    facts = PipFacts(pip, "", "", [], {}, [], [], "", {})
    assert (
        must_revalidate_pages(parse_arguments(line.split()), facts, has_rules=has_rules) == confirms
    )


@pytest.fixture
def answering_host(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the node take the index for reachable, however long the previous install has taken."""
    monkeypatch.setenv(VARIABLE, expiring(answering_host=3600)[VARIABLE])


@pytest.fixture
def trusted_host(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let pip cache the pages of a `FixtureIndex`, which has no TLS."""
    monkeypatch.setenv("PIP_TRUSTED_HOST", FixtureIndex.host)


@pytest.mark.process
@pytest.mark.full_except("plain HTTP")
@pytest.mark.parametrize("case", ["plain HTTP", "plain HTTP, by pip", "Vary"])
@pytest.mark.usefixtures("answering_host")
def test_a_page_that_pip_would_not_cache_is_confirmed(tmp_path: Path, case: str) -> None:
    with FixtureIndex(Switches(max_age=600)) as index:
        installs, options = Installs(tmp_path, index), []
        if case == "Vary":
            index.switches.vary = "*"
            options.append(f"--trusted-host={index.host}")
        index.add("lamp", wheel("lamp", "1.0"))
        assert "installed lamp-1.0" in installs.without_pip("lamp", *options)
        index.add("lamp", wheel("lamp", "2.0"))
        if case.endswith("by pip"):
            options.append("--use-pip")
        assert "installed lamp-2.0" in installs.again("--upgrade", "lamp", *options)


@pytest.mark.process
@pytest.mark.usefixtures("answering_host", "trusted_host")
def test_a_fresh_page_is_used_without_the_index_and_without_a_proxy(tmp_path: Path) -> None:
    proxies = Home(find_home()).tools
    with FixtureIndex(Switches(max_age=600)) as index:
        installs = Installs(tmp_path, index)
        index.add("lamp", wheel("lamp", "1.0"))
        assert "installed lamp-1.0" in installs.without_pip("lamp")
        index.add("lamp", wheel("lamp", "2.0"))
        index.requests.clear()
        assert "installed lamp-1.0" in installs.without_pip("lamp")
        assert not index.requests
        # Each proxy makes a folder in there, and removes it.
        changed = proxies.stat().st_mtime_ns
        assert "installed lamp-2.0" in installs.without_pip("lamp", "--refresh-package=:all:")
        assert proxies.stat().st_mtime_ns == changed

        # The page is fresh, but the command must not fail for a release that it lacks.
        index.add("lamp", wheel("lamp", "3.0"))
        assert "installed lamp-3.0" in installs.again("lamp==3.0")
        assert proxies.stat().st_mtime_ns != changed


@pytest.mark.process
@pytest.mark.usefixtures("answering_host", "trusted_host")
def test_a_fresh_page_is_confirmed_without_pips_cache_and_with_rules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with FixtureIndex(Switches(max_age=600)) as index:
        installs = Installs(tmp_path, index)
        index.add("lamp", wheel("lamp", "1.0"))
        assert "installed lamp-1.0" in installs.without_pip("lamp")
        index.add("lamp", wheel("lamp", "2.0"))
        with monkeypatch.context() as patch:
            # For pip, this turns the cache off too. Many Dockerfiles have it.
            patch.setenv("PIP_NO_CACHE_DIR", "off")
            assert "installed lamp-2.0" in installs.without_pip("lamp")
        index.add("lamp", wheel("lamp", "3.0"))
        assert "installed lamp-3.0" in installs.again("--use-pip", "--no-cache-dir", "-U", "lamp")
        index.add("lamp", wheel("lamp", "4.0"))
        assert dpip("block", "desk", "--why", "steals").returncode == 0
        assert "installed lamp-4.0" in installs.without_pip("lamp")


@pytest.mark.process
@pytest.mark.usefixtures("answering_host", "trusted_host")
def test_a_page_is_fresh_only_while_the_last_answer_of_its_index_allows(tmp_path: Path) -> None:
    with FixtureIndex(Switches(max_age=600, age=900)) as index:
        installs = Installs(tmp_path, index)
        index.add("lamp", wheel("lamp", "1.0"))
        assert "installed lamp-1.0" in installs.without_pip("lamp")
        index.switches.age = 0
        index.add("lamp", wheel("lamp", "2.0"))
        assert "installed lamp-2.0" in installs.without_pip("lamp")

        # The page is unchanged, so only a "not modified" says that it must no longer be cached.
        index.switches.max_age = 0
        assert "installed lamp-2.0" in installs.without_pip("lamp", "--refresh-package=:all:")
        index.add("lamp", wheel("lamp", "3.0"))
        assert "installed lamp-3.0" in installs.without_pip("lamp")
