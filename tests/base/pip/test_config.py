from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest
from tests.lib.stand_ins import recorded_calls

from dpip.base.files.config_lines import add
from dpip.base.pip import config, indexes, output_cache, program
from dpip.base.pip.config import PipSettings, install_settings, pip_settings
from dpip.base.pip.indexes import pip_indexes
from dpip.base.pip.program import PipMissing, environment_python
from dpip.base.system.places import PIP_FILE, environment_program
from dpip.client.proxy.environment import variables_replacing_pip_config

pytestmark = pytest.mark.process

PYTHON = Path(sys.executable)
OWN = "http://127.0.0.1:4747"


def with_config(tmp_path: Path, text: str, **changes: str) -> dict[str, str]:
    """Return an environment whose pip reads this configuration file."""
    path = tmp_path / "pip.conf"
    path.write_text(text)
    return {**os.environ, "PIP_CONFIG_FILE": str(path), "VIRTUAL_ENV": sys.prefix, **changes}


def test_settings_of_pip_by_section(tmp_path: Path) -> None:
    environ = with_config(
        tmp_path,
        "[global]\nindex-url = http://a.invalid/simple\n[install]\nfind-links =\n  /one\n  /two\n",
        PIP_EXTRA_INDEX_URL="http://user:secret@b.invalid/",
    )
    settings = pip_settings(environ)
    assert settings.values["global"]["index-url"] == "http://a.invalid/simple"
    assert settings.values["install"]["find-links"].split() == ["/one", "/two"]
    assert settings.values[":env:"]["extra-index-url"] == "http://user:secret@b.invalid/"


def test_variables_count_also_if_no_file_is_read(tmp_path: Path) -> None:
    environ = with_config(tmp_path, "[global]\ntimeout = 3\n", PIP_ROOT="/stage")
    assert config.settings_on(["root"], environ).get("root") == "/stage"
    # A file that was not read must not be turned off.
    environ["PIP_INDEX_URL"] = f"{OWN}/simple/"
    assert variables_replacing_pip_config(OWN, "http://a.invalid/", environ, "/no/pipenv") == {}


@pytest.mark.parametrize("names_file", [True, False])
def test_files_have_the_priority_that_pip_gives_them(tmp_path: Path, names_file: bool) -> None:
    """Newer pips list the values of all files, in the order of their paths."""
    texts = {
        "z": "[global]\nindex-url = http://all.invalid/\ncert = /all.pem\n",
        "y": "[global]\nIndex_URL = http://user.invalid/\n[install]\n--cert = /user.pem\n",
    }
    for name, text in texts.items():
        (tmp_path / name / "pip").mkdir(parents=True)
        (tmp_path / name / "pip" / "pip.conf").write_text(text)
    environ = with_config(tmp_path, "[global]\nindex-url = http://named.invalid/\n")
    environ |= {"XDG_CONFIG_DIRS": str(tmp_path / "z"), "XDG_CONFIG_HOME": str(tmp_path / "y")}
    for name in ("PIP_INDEX_URL", "PIP_CERT", *([] if names_file else ["PIP_CONFIG_FILE"])):
        environ.pop(name, None)
    code = "from pip._internal.commands import create_command as create; "
    code += "options, _ = create('install').parse_args([]); print(options.index_url, options.cert)"
    of_pip = subprocess.check_output([PYTHON, "-c", code], env=environ, text=True).split()
    settings = pip_settings(environ)
    assert [settings.get("index-url"), settings.get("cert")] == of_pip


def test_a_password_does_not_make_each_question_start_pip(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    environ = with_config(tmp_path, "[global]\nindex-url = http://me:s3cret@a.invalid/\n")
    first = pip_settings(environ)
    monkeypatch.setattr(config, "run_python", lambda *_: pytest.fail("pip was asked again"))
    assert pip_settings(environ) == first
    (kept,) = (tmp_path / "cache" / output_cache.FOLDER).iterdir()
    assert "s3cret" not in kept.read_text()


@pytest.mark.full_except("missing.conf")
@pytest.mark.parametrize("name", ["pip.conf", "missing.conf"])
def test_the_files_are_known_without_starting_pip(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    environ = with_config(tmp_path, "", PIP_CONFIG_FILE=str(tmp_path / name))
    with monkeypatch.context() as patched:
        patched.delattr(config, "run_pip")
        files = config.pip_files(environ)
    monkeypatch.setattr(config, "_FOLDERS", config._FOLDERS.replace("appdirs", "moved"))
    assert config.pip_files(environ) == files, "as `pip config debug` has them"


def test_priority_of_pips_settings() -> None:
    values = {
        "global": {"index-url": "g", "cert": "c"},
        "install": {"index-url": "i"},
        ":env:": {"index-url": "e"},
    }
    assert PipSettings(values).get("index-url") == "e"
    del values[":env:"]
    assert PipSettings(values).get("index-url") == "i"
    assert PipSettings(values).get("cert") == "c"
    values["download"] = {"proxy": "d"}
    assert PipSettings(values).get("proxy") is None
    assert PipSettings(values).get("proxy", "download") == "d"


@pytest.mark.parametrize("state", ["without pip", "with the pip of an earlier Python"])
def test_the_file_of_an_active_environment_counts_even_if_it_cannot_run_pip(
    tmp_path: Path, state: str
) -> None:
    venv.create(tmp_path / "venv", symlinks=True)
    if state != "without pip":
        (tmp_path / "venv/lib/python3.0/site-packages/pip").mkdir(parents=True)
        (tmp_path / "venv/lib/python3.0/site-packages/pip/__main__.py").touch()
    (tmp_path / "venv" / PIP_FILE).write_text("[global]\nindex-url = http://a.invalid/\n")
    environ = with_config(tmp_path, "", VIRTUAL_ENV=str(tmp_path / "venv"))
    assert indexes.pip_index(OWN, environ) == "http://a.invalid/"


def test_a_python_may_print_at_its_start(tmp_path: Path) -> None:
    venv.create(tmp_path, symlinks=True)
    lines = f"{sysconfig.get_path('purelib')}\nimport sys; print('good morning', end='')"
    (next(tmp_path.glob("**/site-packages")) / "hello.pth").write_text(lines)
    assert indexes.public_index(environment_program(tmp_path)) == indexes.public_index(PYTHON)


def test_a_certificate_in_the_home_of_no_user_is_just_missing() -> None:
    environ = {"PIP_CONFIG_FILE": os.devnull, "PIP_CERT": "~.certs/ca.pem"}
    assert config.connection_settings(environ).certificates[0].endswith("ca.pem")


def test_upstream_is_pips_index(tmp_path: Path) -> None:
    config = "[global]\nindex-url = http://a.invalid/simple\n"
    assert pip_indexes(OWN, with_config(tmp_path, config)).index_url == "http://a.invalid/simple"
    environ = with_config(tmp_path, config, PIP_INDEX_URL="http://b.invalid/simple")
    assert pip_indexes(OWN, environ).index_url == "http://b.invalid/simple"


def test_the_index_of_a_quiet_pip_is_found(tmp_path: Path) -> None:
    config = "[global]\nquiet = 1\nindex-url = http://a.invalid/simple\n"
    assert pip_indexes(OWN, with_config(tmp_path, config)).index_url == "http://a.invalid/simple"


def test_the_node_is_not_its_own_upstream(tmp_path: Path) -> None:
    config = "[global]\nindex-url = http://a.invalid/simple\n"
    environ = with_config(tmp_path, config, PIP_INDEX_URL=f"{OWN}/simple/")
    assert pip_indexes(OWN, environ).index_url == "http://a.invalid/simple"


def test_the_node_is_known_by_its_other_names(tmp_path: Path) -> None:
    config = "[global]\nindex-url = http://a.invalid/simple\n"
    environ = with_config(tmp_path, config, PIP_INDEX_URL="http://localhost:4747/simple/")
    for own in ("http://127.0.0.1:4747", "http://0.0.0.0:4747"):
        assert pip_indexes(own, environ).index_url == "http://a.invalid/simple"


def test_the_index_is_that_of_installs(tmp_path: Path) -> None:
    config = "[global]\nindex-url = http://a.invalid/\n[download]\nindex-url = http://b.invalid/\n"
    assert pip_indexes(OWN, with_config(tmp_path, config)).index_url == "http://a.invalid/"
    config += "[install]\nindex-url = http://c.invalid/\n"
    assert pip_indexes(OWN, with_config(tmp_path, config)).index_url == "http://c.invalid/"


def test_a_node_finds_the_index_that_it_has_replaced(tmp_path: Path) -> None:
    url = OWN.replace("://", "://__token__:secret@") + "/simple/"
    config = add("[global]\nindex-url = http://a.invalid/\n", "global", {"index-url": url})
    environ = with_config(tmp_path, config)
    assert pip_indexes(OWN, environ).index_url == "http://a.invalid/"
    assert pip_indexes(OWN[:-1], environ).index_url == url, "for a node on another port"


def test_indexes_and_connection_settings_of_pip(tmp_path: Path) -> None:
    environ = with_config(
        tmp_path,
        "[global]\nindex-url = http://a.invalid/simple\ncert = /ca.pem\nproxy = http://p.invalid\n"
        "trusted-host = a.invalid\n[install]\nfind-links =\n  /one\n  /two\n",
        PIP_EXTRA_INDEX_URL=f"http://b.invalid/ {OWN}/simple/",
    )
    for name in ("PIP_CERT", "PIP_PROXY", "PIP_FIND_LINKS", "PIP_TRUSTED_HOST", "PIP_INDEX_URL"):
        environ.pop(name, None)
    found = pip_indexes(OWN, environ)
    assert found.index_url == "http://a.invalid/simple"
    assert [x.value for x in install_settings(OWN, environ) if x.name == "extra-index-url"] == [
        "http://b.invalid/"
    ]
    settings = config.install_settings(OWN, environ)
    assert [each.value for each in settings if each.name == "find-links"] == ["/one", "/two"]
    assert found.connection.trusted_hosts == ("a.invalid",)
    assert found.connection.certificates[0] == "/ca.pem"
    assert found.connection.proxy_for("https://a.invalid/")[0] == "http://p.invalid"


def test_the_default_index_is_pips(tmp_path: Path) -> None:
    default = pip_indexes(OWN, with_config(tmp_path, "")).index_url
    assert default.startswith("https://")
    assert default.endswith("/simple")


def test_an_unknown_default_index_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(indexes, "_PUBLIC", "import pip_has_no_such_module")
    with pytest.raises(PipMissing):
        indexes.public_index(PYTHON)


@pytest.mark.process
def test_the_default_index_is_known_without_pips_private_module(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected = indexes.public_index(PYTHON).url
    monkeypatch.setattr(indexes, "_PUBLIC", indexes._PUBLIC.replace("models", "moved"))
    unconfigured = with_config(tmp_path, "")
    (tmp_path / "other.conf").write_text("[global]\nindex-url = https://a.invalid/\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "other.conf"))
    monkeypatch.setenv("PIP_INDEX_URL", "https://b.invalid/")
    assert pip_indexes(OWN, unconfigured).index_url == expected
    with pytest.raises(PipMissing, match="where PyPI has its files"):
        indexes.public_index(PYTHON)


@pytest.mark.process
def test_our_own_pip_is_asked_if_the_users_lacks_the_private_module(tmp_path: Path) -> None:
    venv.create(tmp_path, symlinks=os.name != "nt")
    python = environment_program(str(tmp_path))
    assert indexes.public_index(python) == indexes.public_index(PYTHON)


def test_the_active_environment_is_used(tmp_path: Path) -> None:
    bin_ = tmp_path / "venv" / "bin"
    bin_.mkdir(parents=True)
    (bin_ / "python").symlink_to(sys.executable)
    package = tmp_path / "venv" / "lib" / "python3" / "site-packages" / "pip"
    package.mkdir(parents=True)
    (package / "__main__.py").touch()
    environ = {"VIRTUAL_ENV": str(tmp_path / "venv")}
    assert environment_python(environ) == bin_ / "python"
    assert environment_python({"VIRTUAL_ENV": str(tmp_path / "gone")}) == PYTHON


def test_a_python_is_asked_for_pip_once_and_only_if_its_files_cannot_tell(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)
    venv.create(tmp_path, symlinks=True)
    python = environment_program(tmp_path)
    with recorded_calls(subprocess, "run") as runs:
        assert not program.has_pip(python)
        assert len(runs) == 0

        site = next(tmp_path.glob("**/site-packages"))
        (site / "shared.pth").write_text(sysconfig.get_path("purelib"))
        assert program.has_pip(python)
        assert program.has_pip(python)
        assert len(runs) == 1
