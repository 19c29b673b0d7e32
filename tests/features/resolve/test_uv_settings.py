"""`dpip resolve` obeys the settings of uv wherever they are, or stops and names them."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve, built_sdist
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

import dpip
from dpip import projects, settings
from dpip.base.errors import DpipError
from dpip.base.pip.indexes import public_index_url
from dpip.client.setup import setup
from dpip.projects.keys import UV_KEYS, KeyEffect
from dpip.tools.uv_merge import VARIABLES

pytestmark = pytest.mark.process

IGNORED = "dpip does not obey settings that would change the result: "
LOWEST = 'resolution = "lowest"'
HASH = f"sha256:{'0' * 64}"
USER_FILE = "../user/uv/uv.toml"
PROJECT = '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'


@pytest.fixture(autouse=True)
def folder(resolve: Resolve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    resolve.index.add("lamp", wheel("lamp", "2.0"), wheel("lamp", "9.0"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "user"))
    monkeypatch.setenv("XDG_CONFIG_DIRS", str(tmp_path / "system"))
    write("work/r.in", "lamp\n")
    monkeypatch.chdir("work")


@pytest.fixture
def company() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        yield index


def write(path: str, text: str) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def configure(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Set a variable for `UV_NAME=VALUE`, and write any other text to uv.toml."""
    if text.startswith("UV_"):
        monkeypatch.setenv(*text.split("=", 1))
    else:
        write("uv.toml", text)


def advised_options(message: str) -> str:
    return " ".join(re.findall(r"add `(.+?)`", message))


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("uv.toml", LOWEST),
        ("uv.toml", f"[pip]\n{LOWEST}"),
        ("pyproject.toml", f"[tool.uv]\n{LOWEST}"),
        ("../uv.toml", LOWEST),
        (USER_FILE, LOWEST),
        ("../system/uv/uv.toml", LOWEST),
    ],
)
def test_a_new_file_counts_although_the_result_is_cached(
    resolve: Resolve, path: str, text: str
) -> None:
    resolve.index.switches.max_age = 600
    assert resolve("r.in").err == ""
    write(path, text)
    assert resolve("r.in").pins == resolve("r.in").pins == {"lamp": "2.0"}
    for option in ("--no-config", "--isolated", "--resolution highest"):
        assert resolve(f"r.in -i {resolve.index.url} {option}").pins == {"lamp": "9.0"}


def test_a_cached_result_follows_variables_and_the_folder(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve.index.switches.max_age = 600
    write("other/uv.toml", LOWEST)
    assert resolve("lamp").pins == {"lamp": "9.0"}
    with monkeypatch.context() as changed:
        changed.setenv("UV_RESOLUTION", "lowest")
        assert resolve("lamp").pins == {"lamp": "2.0"}
    assert resolve("lamp").pins == {"lamp": "9.0"}
    with monkeypatch.context() as changed:
        changed.setenv("UV_CONFIG_FILE", "other/uv.toml")
        assert resolve("lamp").pins == {"lamp": "2.0"}
    assert resolve("lamp").pins == {"lamp": "9.0"}
    monkeypatch.chdir("other")
    assert resolve("lamp").pins == {"lamp": "2.0"}


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ('prerelease = "allow"', "--pre"),
        ('prerelease-package = {Lamp = "allow"}', "--pre"),
        ('exclude-dependencies = ["bulb"]', "--exclude bulb"),
        ('find-links = ["wheels"]', "--find-links wheels"),
        ("[pip]\nno-deps = true", "--no-deps"),
        ("[pip]\ngenerate-hashes = true", "--generate-hashes"),
        ('[pip]\npython-version = "3.9"', "--python-version 3.9"),
        ("UV_CONSTRAINT=c.txt", "--constraint c.txt"),
        ("UV_OVERRIDE=c.txt", "--override c.txt"),
        ("UV_PYTHON=python3.9", "--python-version 3.9"),
    ],
)
def test_a_setting_has_the_effect_of_its_option(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, text: str, options: str
) -> None:
    newest = wheel("lamp", "10.0", requires=["bulb; python_version > '3.9'"])
    resolve.index.add("lamp", newest, wheel("lamp", "11.0b1"))
    resolve.index.add("bulb", wheel("bulb", "1.0"))
    resolve.add_to_folder("wheels", wheel("lamp", "12.0"))
    write("c.txt", "lamp<3\n")
    plain, expected = resolve("r.in"), resolve(f"r.in {options}")
    configure(text, monkeypatch)
    printed = resolve("r.in")
    assert (printed.pins, printed.err) == (expected.pins, "")
    assert printed.out != plain.out


@pytest.mark.parametrize("limit", ["2000-01-01", "3000 wks ago", "500000 hrs"])
def test_the_variable_for_upload_times_counts(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setenv("UV_EXCLUDE_NEWER", limit)
    assert "no solution" in resolve("r.in", code=1).err
    assert resolve("r.in --exclude-newer 2100-01-01").pins == {"lamp": "9.0"}


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ('[pip]\npython-platform = "windows"', "--python-platform windows"),
        ('[pip]\noutput-file = "r.txt"', "--output-file r.txt"),
        ('upgrade-package = ["a", "b"]', "--upgrade-package a --upgrade-package b"),
    ],
)
def test_the_advice_ends_the_error(resolve: Resolve, text: str, options: str) -> None:
    write("uv.toml", text)
    assert advised_options(resolve("r.in", code=2).err) == options
    assert IGNORED not in resolve(f"r.in {options}").err


def test_a_user_who_forbids_builds_for_uv_gets_none(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    archive = built_sdist(wheel("rug", "1.0"), log := tmp_path / "builds")
    resolve.add_to_folder("vendor", archive)
    monkeypatch.setenv("UV_NO_BUILD", "1")
    assert "no-build forbids that" in resolve(f"./vendor/{archive.filename}", code=1).err
    for line in ("--only-binary :all:", "--no-binary other"):
        write("r.in", f"{line}\n./vendor/{archive.filename}")
        assert "no-build forbids that" in resolve("r.in", code=1).err
    assert not log.exists()


def test_the_way_out_names_the_index_that_it_would_lose(resolve, company):
    write(USER_FILE, f'torch-backend = "cpu"\n[[index]]\nurl = "{company.url}"')
    assert f"also ignores uv's index {company.url}" in resolve("r.in", code=2).err


def test_the_exceptions_from_a_proxy_matter_only_with_one(resolve):
    write("uv.toml", 'no-proxy = ["index.example"]')
    assert resolve("r.in").err == ""
    assert "no-proxy is ignored" in resolve("r.in --proxy http://127.0.0.1:9", code=2).err


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        ('url = "https://a.example/"\nauthenticate = "Always"', "authenticate must be one of"),
        ('url = "https://a.example:x/"', "cannot read the index"),
    ],
)
def test_a_mistyped_index_stops(resolve, row, reason):
    write("pyproject.toml", f"{PROJECT}[[tool.uv.index]]\n{row}")
    assert reason in resolve("pyproject.toml", code=2).err


def test_a_variable_wins_over_each_project(resolve, monkeypatch):
    write("a/pyproject.toml", PROJECT)
    write("b/pyproject.toml", f"{PROJECT.replace('app', 'other')}[tool.uv]\n{LOWEST}")
    monkeypatch.setenv("UV_RESOLUTION", "highest")
    assert resolve("a/pyproject.toml b/pyproject.toml").pins == {"lamp": "9.0"}


def test_a_found_file_turns_off_no_check_of_certificates(resolve: Resolve) -> None:
    write(USER_FILE, 'allow-insecure-host = ["own.example"]')
    assert resolve("r.in").err == ""
    write("uv.toml", 'allow-insecure-host = ["index.example"]')
    assert "allow-insecure-host is ignored" in resolve("r.in").err


def test_a_setting_for_builds_only_warns(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    write("uv.toml", 'extra-build-dependencies = {a = ["b"]}')
    first = resolve("r.in")
    assert "uv.toml, line 1: extra-build-dependencies is ignored" in first.err
    assert resolve("r.in") == first


@pytest.mark.parametrize("text", ["offline = true", "UV_OFFLINE=1"])
@pytest.mark.parametrize("given", ["r.in", "pyproject.toml"])
def test_a_user_who_set_uv_offline_gets_no_result_from_the_network(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, text: str, given: str
) -> None:
    write("pyproject.toml", PROJECT)
    pins = resolve(given).out
    configure(text, monkeypatch)
    resolve.index.requests.clear()
    assert resolve(given).out == pins
    assert not resolve.index.requests


def test_pack_stops_too(resolve: Resolve) -> None:
    arguments = "lamp -m lamp:__version__ -o a.pyz"
    write("uv.toml", 'torch-backend = "cpu"')
    assert "torch-backend is ignored" in resolve(arguments, command="pack", code=2).err
    assert not resolve.index.requests
    resolve(f"{arguments} --no-config", command="pack")
    # It chooses its own targets, and writes no lock file.
    write("uv.toml", '[pip]\npython-version = "3.9"\ngenerate-hashes = true')
    resolve(arguments, command="pack")


@pytest.mark.parametrize("name", ["uv.toml", "pyproject.toml"])
def test_the_settings_above_a_script_count(
    resolve: Resolve, company: FixtureIndex, name: str
) -> None:
    table = "index" if name == "uv.toml" else "tool.uv.index"
    write(f"backend/{name}", f'[[{table}]]\nurl = "{company.url}"')
    write("backend/scripts/tool.py", '# /// script\n# dependencies = ["lamp"]\n# ///\n')
    resolve("backend/scripts/tool.py -o tool.pyz", command="pack")
    assert resolve("backend/scripts/tool.py").pins == {"lamp": "1.0"}
    assert not resolve.index.requests


def test_the_api_obeys_and_stops_too(resolve: Resolve) -> None:
    write("uv.toml", 'torch-backend = "cpu"')
    with pytest.raises(DpipError, match="torch-backend is ignored") as stopped:
        dpip.resolve("lamp")
    assert "no_config=True" in stopped.value.hint
    assert not resolve.index.requests
    write("uv.toml", f"{LOWEST}\n[pip]\ngenerate-hashes = true")
    assert [*map(str, dpip.resolve("lamp", no_config=True))] == ["lamp==9.0"]
    assert [*map(str, dpip.resolve("lamp"))] == ["lamp==2.0"]


def test_each_key_that_is_said_to_stop_is_named(resolve: Resolve) -> None:
    stopping = {KeyEffect.STOPS, KeyEffect.OPTION, KeyEffect.SPLITS}
    keys = {key for key, effect in UV_KEYS.items() if effect in stopping}
    write("uv.toml", "".join(f'{key} = "x"\n' for key in keys))
    said = resolve("r.in --universal", code=2).err
    assert set(re.findall(r"line \d+: ([\w-]+) is ignored", said)) == keys


@pytest.mark.parametrize(
    "text",
    [
        'link-mode = "copy"\n[pip]\nno-header = true',
        'resolution = "highest"\nno-build = false\nexclude-newer = false\nfind-links = []',
        'fork-strategy = "requires-python"\nindex-strategy = "first-index"',
        f'{LOWEST}\n[pip]\nresolution = "highest"',
        '[[index]]\nname = "torch"\nurl = "https://torch.example/"\nexplicit = true',
        'fork-strategy = "fewest"',
        f'build-constraint-dependencies = [{{requirement = "a==1", hashes = ["{HASH}"]}}]',
        "UV_LINK_MODE=copy",
        "UV_NO_BUILD=0",
        "UV_INDEX_URL=",
        "UV_PYTHON=3",
    ],
)
def test_harmless_settings(resolve: Resolve, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    configure(text, monkeypatch)
    assert resolve("r.in").err == ""


def test_what_setup_has_written_is_harmless(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, indexes = "http://127.0.0.1:9/dpip", {"https://a.example/": "https://a.example/files/"}
    values = setup.uv_values(node, "user", indexes)
    write(USER_FILE, "".join(f"{key} = {value}\n" for key, value in values.items()))
    for name, value in setup.uv_variables(node, indexes).items():
        monkeypatch.setenv(name, value)
    assert resolve("r.in").err == ""


def test_a_file_that_cannot_be_read_is_named(resolve: Resolve) -> None:
    write("uv.toml", "resolution =")
    for options in ("", f"--index-url {resolve.index.url}"):
        assert "uv.toml is not valid TOML" in resolve(f"r.in {options}", code=2).err


def test_the_settings_of_a_named_project_count(resolve: Resolve) -> None:
    write("pyproject.toml", f"{PROJECT}[tool.uv]\n{LOWEST}")
    write(USER_FILE, 'resolution = "lowest-direct"')
    assert resolve("pyproject.toml --no-annotate") == ("lamp==2.0\n", "")
    write(USER_FILE, 'constraint-dependencies = ["lamp>2"]')
    assert resolve("pyproject.toml --no-annotate") == ("lamp==9.0\n", "")
    assert resolve("pyproject.toml --no-annotate --no-config") == ("lamp==2.0\n", "")


INDEXES = [
    '[[index]]\nurl = "URL"',
    '[[index]]\nurl = "URL"\ndefault = true',
    '[pip]\nindex-url = "URL"',
    'extra-index-url = ["URL"]',
    "UV_INDEX=company=URL",
    "UV_EXTRA_INDEX_URL=URL",
    "UV_DEFAULT_INDEX=URL",
    "UV_INDEX_URL=URL",
]


@pytest.mark.parametrize("given", ["r.in", "app/pyproject.toml"])
@pytest.mark.parametrize("text", INDEXES)
def test_an_index_counts_and_stays_out_of_the_output(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch, text: str, given: str
) -> None:
    write("app/pyproject.toml", PROJECT)
    configure(
        text.replace('URL"', f'{company.url}"').replace("=URL", f"={company.url}"), monkeypatch
    )
    assert resolve(f"{given} --no-annotate -o -") == ("lamp==1.0\n", "")
    assert not resolve.index.requests
    assert resolve(f"{given} --no-config --no-annotate") == ("lamp==9.0\n", "")


@pytest.mark.parametrize(
    "text",
    ['[[proxy-index]]\nname = "m"\nurl = "URL"\nproxy-for = "pypi"', "UV_PROXY_INDEX=m=URL"],
)
def test_a_mirror_that_setup_did_not_write_stops(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    configure(text.replace("URL", company.url), monkeypatch)
    assert "proxy-index is ignored" in resolve("r.in", code=2).err
    assert not resolve.index.requests
    write("pyproject.toml", PROJECT)
    assert any("proxy-index" in line for line in not_understood())


def not_understood() -> list[str]:
    return projects.read(Path("pyproject.toml")).not_understood.deciding


@pytest.mark.parametrize("path", ["uv.toml", USER_FILE])
@pytest.mark.parametrize(
    "line",
    [
        "exclude-newer = false",
        "exclude-newer-package = {lamp = false}",
        "ignore-error-codes = [403]",
        "new-key = 1",
    ],
)
def test_keys_of_an_index_that_stop(resolve: Resolve, path: str, line: str) -> None:
    write("pyproject.toml", PROJECT)
    write(path, f'[[index]]\nurl = "{resolve.index.url}"\n{line}')
    key = line.split(maxsplit=1)[0]
    assert f"index[0].{key} is ignored" in resolve("pyproject.toml", code=2).err
    assert any(key in text for text in not_understood())


def test_a_projects_setting_for_pypi_is_not_written(resolve: Resolve) -> None:
    index = f'[[tool.uv.index]]\nurl = "{public_index_url()}"\ndefault = true'
    write("pyproject.toml", PROJECT.replace('"lamp"', "") + index)
    assert "--index-url" not in resolve("pyproject.toml --offline").out


ORDERS = [
    ('index-url = "{a}"\n[[index]]\nurl = "{b}"\ndefault = true', ""),
    ('extra-index-url = ["{a}"]\n[[index]]\nurl = "{b}"', ""),
    ('[[index]]\nurl = "{a}"\ndefault = true\n[[index]]\nurl = "{b}"', ""),
    ('[[index]]\nurl = "{a}"\n[pip]\nextra-index-url = ["{b}"]', ""),
    ('index-url = "{a}"\n[pip]\nindex-url = "{b}"', ""),
    ('[[index]]\nurl = "{a}"', "UV_EXTRA_INDEX_URL"),
    ('[[index]]\nurl = "{a}"', "UV_INDEX"),
    ('[[index]]\nurl = "{a}"\ndefault = true', "UV_INDEX_URL"),
    ('[[index]]\nurl = "{a}"\ndefault = true', "UV_DEFAULT_INDEX"),
    ('extra-index-url = ["{a}"]', "UV_EXTRA_INDEX_URL"),
    ('index-url = "{a}"', "UV_INDEX_URL"),
]


@pytest.mark.full
@pytest.mark.parametrize(("text", "variable"), ORDERS)
def test_the_indexes_are_in_the_order_of_the_real_uv(
    resolve: Resolve,
    company: FixtureIndex,
    monkeypatch: pytest.MonkeyPatch,
    text: str,
    variable: str,
) -> None:
    with FixtureIndex() as other:
        other.add("lamp", wheel("lamp", "5.0"))
        write("uv.toml", text.format(a=company.url, b=other.url))
        if variable:
            monkeypatch.setenv(variable, other.url)
        argv = [
            str(programs.require("uv")),
            "pip",
            "compile",
            "r.in",
            "--no-header",
            "--no-annotate",
        ]
        # Behind this dead proxy, uv cannot ask the public index for the name.
        environ = os.environ | {"HTTPS_PROXY": "http://127.0.0.1:9", "UV_NO_CACHE": "1"}
        of_uv = subprocess.check_output([*argv, "-p", sys.executable], text=True, env=environ)
        followed = resolve("r.in --no-annotate")
    assert followed.out == of_uv
    assert IGNORED not in followed.err


def test_the_own_node_keeps_its_place(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    company.add("desk", wheel("desk", "1.0"))
    with node(settings.load().home, "--index-url", resolve.index.url) as running:
        monkeypatch.setenv("UV_INDEX", f"{running.url}/simple/ {company.url}")
        followed = resolve("lamp desk")
    assert followed.pins == {"desk": "1.0", "lamp": "9.0"}
    assert IGNORED not in followed.err


def test_an_index_in_a_folder_is_not_replaced_in_silence(resolve: Resolve) -> None:
    lamp = wheel("lamp", "1.0")
    Path("wheels").mkdir()
    Path("wheels", lamp.filename).write_bytes(lamp.content)
    write("uv.toml", '[[index]]\nurl = "wheels"')
    assert "cannot read the index" in resolve("r.in", code=2).err

    write("uv.toml", '[[index]]\nurl = "wheels"\nformat = "flat"')
    assert "a newer version on an index wins" in resolve("r.in", code=2).err

    write("uv.toml", '[[index]]\nurl = "wheels"\nformat = "flat"\ndefault = true')
    assert resolve("r.in --no-annotate") == ("lamp==1.0\n", "")


def test_an_explicit_default_index_stops(resolve: Resolve) -> None:
    write("uv.toml", f'[[index]]\nurl = "{resolve.index.url}"\nexplicit = true\ndefault = true')
    assert "is ignored for an explicit index" in resolve("r.in", code=2).err


def test_an_option_may_override_a_setting(resolve: Resolve) -> None:
    write("uv.toml", '[pip]\ngenerate-hashes = true\nno-binary = [":none:"]')
    assert resolve("r.in --no-generate-hashes").err == ""


def test_a_variable_may_name_an_explicit_index(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    write("uv.toml", f'[[index]]\nname = "company"\nurl = "{company.url}"\nexplicit = true')
    monkeypatch.setenv("UV_INDEX", "company")
    assert resolve("r.in").pins == {"lamp": "1.0"}


def test_a_variable_does_not_move_a_source_in_silence(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    index = f'[[tool.uv.index]]\nname = "a"\nurl = "{resolve.index.url}"\nexplicit = true'
    write("pyproject.toml", f'{PROJECT}[tool.uv.sources]\nlamp.index = "a"\n{index}')
    monkeypatch.setenv("UV_INDEX", f"a={company.url}")
    assert "for the sources that name a" in resolve("pyproject.toml", code=2).err


def test_a_command_that_names_another_index(resolve: Resolve, company: FixtureIndex) -> None:
    write("uv.toml", f'[[index]]\nurl = "{company.url}"')
    write("extra.in", f"--extra-index-url {resolve.index.url}\nlamp\n")
    write("named.in", f"--index-url {resolve.index.url}\nlamp\n")
    for arguments in (f"r.in -i {resolve.index.url}", "named.in", "extra.in"):
        assert resolve(arguments).pins == {"lamp": "1.0"}
    write("uv.toml", f'index-url = "{company.url}"')
    assert "an earlier input names another one" in resolve("named.in", code=2).err
    assert not resolve.index.requests
    # For uv too, the option replaces the default index.
    assert resolve(f"r.in -i {resolve.index.url}").pins == {"lamp": "9.0"}


def test_the_public_index_and_the_own_node_stand_for_the_default(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("UV_INDEX", f"{public_index_url()} {settings.load().url}/simple/")
    assert resolve("r.in --no-annotate") == ("lamp==9.0\n", "")


@pytest.mark.parametrize("text", ['index-url = "URL"', '[[index]]\nurl = "URL"', "UV_INDEX=URL"])
def test_credentials_are_neither_shown_nor_cached(
    resolve: Resolve,
    company: FixtureIndex,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    text: str,
) -> None:
    company.switches.max_age, company.switches.credentials = 600, ("ann", "hunter2")
    configure(text.replace("URL", company.url), monkeypatch)
    for options in ("", "--emit-index-url", "--format json", "--format pylock"):
        printed = resolve(f"r.in {options}")
        assert "1.0" in printed.out
        assert "hunter2" not in "".join(printed)
    cached = (path.read_bytes() for path in (tmp_path / "cache").rglob("*") if path.is_file())
    assert not any(b"hunter2" in each for each in cached)


@pytest.mark.full
def test_the_variables_are_those_of_the_real_uv() -> None:
    uv = programs.require("uv")
    text = subprocess.check_output([uv, "help", "pip", "compile"], text=True)
    # uv obeys these too, but its help does not say so.
    hidden = {"UV_PYTHON", "UV_NO_BINARY", "UV_NO_BINARY_PACKAGE", "UV_NO_BUILD"}
    hidden |= {"UV_NO_BUILD_PACKAGE", "UV_PROXY_INDEX"}
    harmless = (
        "CACHE|CONFIG|PROGRESS|PROJECT|WORKING_DIR|PYTHON|CERTS|TLS|LINK_MODE|KEYRING|COMMAND"
    )
    named = {
        name for name in re.findall(r"env:\s+.?(UV_\w+)", text) if not re.search(harmless, name)
    }
    assert named | hidden == set(VARIABLES)
