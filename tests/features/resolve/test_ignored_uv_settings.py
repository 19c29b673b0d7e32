"""`dpip resolve` stops at the settings of uv that it would ignore, and names their options."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

import dpip
from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.pip.indexes import public_index_url
from dpip.client.setup import setup
from dpip.tools.uv_merge import VARIABLES

pytestmark = pytest.mark.process

IGNORED = "dpip does not obey settings that would change the result: "
LOWEST = 'resolution = "lowest"'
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
def test_a_new_file_is_named_although_the_result_is_cached(
    resolve: Resolve, path: str, text: str
) -> None:
    resolve.index.switches.max_age = 600
    assert resolve("r.in").err == ""
    write(path, text)
    first = resolve("r.in", code=2)
    shown = os.path.abspath(path) if path.startswith("..") else path  # noqa: PTH100
    assert not first.out
    assert f"resolution in {shown} (add `--resolution lowest`)" in first.err
    assert resolve("r.in", code=2) == first
    assert resolve("r.in --no-config").err == ""


def test_a_cached_result_follows_variables_and_the_folder(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve.index.switches.max_age = 600
    write("other/uv.toml", LOWEST)
    assert resolve("lamp").err == ""
    with monkeypatch.context() as changed:
        changed.setenv("UV_RESOLUTION", "lowest")
        assert "the variable UV_RESOLUTION" in resolve("lamp", code=2).err
    assert resolve("lamp").err == ""
    with monkeypatch.context() as changed:
        changed.setenv("UV_CONFIG_FILE", "other/uv.toml")
        assert IGNORED in resolve("lamp", code=2).err
    assert resolve("lamp").err == ""
    monkeypatch.chdir("other")
    assert IGNORED in resolve("lamp", code=2).err


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ('exclude-newer = "2100-01-01"', "--exclude-newer 2100-01-01"),
        ('exclude-newer-package = {a = "7 days"}', "--exclude-newer-package 'a=7 days'"),
        ('prerelease = "allow"', "--prerelease allow"),
        ('prerelease-package = {A = "allow"}', "--prerelease-package A=allow"),
        ("no-build = true", "--no-build"),
        ('no-binary-package = ["a", "b"]', "--no-binary a --no-binary b"),
        ('exclude-dependencies = ["a"]', "--exclude a"),
        ('find-links = ["wheels"]', "--find-links wheels"),
        ("[pip]\nuniversal = true\nno-deps = true", "--universal --no-deps"),
        ('[pip]\npython-version = "3.9"', "--python-version 3.9"),
        ('[pip]\npython-platform = "windows"', "--python-platform windows"),
        ("UV_CONSTRAINT=c.txt", "--constraint c.txt"),
        ("UV_EXCLUDE=c.txt", "--excludes c.txt"),
        ("UV_NO_BUILD=1", "--no-build"),
        ("UV_INDEX_STRATEGY=unsafe-best-match", "--index-strategy unsafe-best-match"),
        ("UV_PYTHON=python3.9", "--python-version 3.9"),
    ],
)
def test_the_advice_ends_the_error(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, text: str, options: str
) -> None:
    write("c.txt", "desk\n")
    Path("wheels").mkdir()
    configure(text, monkeypatch)
    assert advised_options(resolve("r.in", code=2).err) == options
    assert IGNORED not in resolve(f"r.in {options}").err


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ('config-settings = {a = "b"}', "--config-settings a=b"),
        ("UV_INSECURE_HOST=index.example", "--trusted-host index.example"),
    ],
)
def test_settings_for_builds_and_connections_only_warn(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, text: str, options: str
) -> None:
    resolve.index.switches.max_age = 600
    configure(text, monkeypatch)
    first = resolve("r.in")
    assert advised_options(first.err) == options
    assert resolve("r.in") == first
    assert resolve(f"r.in {options}").err == ""


@pytest.mark.parametrize("text", ["offline = true", "UV_OFFLINE=1"])
@pytest.mark.parametrize("given", ["r.in", "pyproject.toml"])
def test_a_user_who_set_uv_offline_gets_no_result_from_the_network(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, text: str, given: str
) -> None:
    write("pyproject.toml", PROJECT)
    pins = resolve(given).out
    configure(text, monkeypatch)
    assert advised_options(resolve(given, code=2).err) == "--offline"
    assert resolve(f"{given} --offline").out == pins


def test_pack_stops_too(resolve: Resolve) -> None:
    arguments = "lamp -m lamp:__version__ -o a.pyz"
    write("uv.toml", LOWEST)
    assert "resolution in uv.toml" in resolve(arguments, command="pack", code=2).err
    assert not resolve.index.requests
    resolve(f"{arguments} --no-config", command="pack")
    # It chooses its own targets, and writes no lock file.
    write("uv.toml", '[pip]\npython-version = "3.9"\ngenerate-hashes = true')
    resolve(arguments, command="pack")


def test_the_api_stops_too(resolve: Resolve) -> None:
    write("uv.toml", f"{LOWEST}\n[pip]\ngenerate-hashes = true")
    with pytest.raises(DpipError, match=r"resolution in uv\.toml") as stopped:
        dpip.resolve("lamp")
    assert "no_config=True" in stopped.value.hint
    assert not resolve.index.requests
    assert [*map(str, dpip.resolve("lamp", no_config=True))] == ["lamp==9.0"]
    assert [*map(str, dpip.resolve("lamp", prefer="lowest"))] == ["lamp==2.0"]


def test_overrides_are_named_although_there_is_no_solution(resolve: Resolve) -> None:
    write("pyproject.toml", '[tool.uv]\noverride-dependencies = ["lamp == 2.0"]')
    said = resolve("'lamp>9'", code=2).err
    assert "override-dependencies in pyproject.toml (write them to a file, and add" in said
    write("o.txt", "lamp==2.0\n")
    assert resolve("'lamp>9' --override o.txt --no-annotate") == ("lamp==2.0\n", "")


def test_each_key_of_the_reference_that_changes_a_result_is_named(resolve: Resolve) -> None:
    page = (Path(__file__).parents[3] / "docs/manual/resolving.md").read_text("utf-8")
    rows = page.partition("| keys of uv |")[2].partition("\n\n")[0].splitlines()
    keys = {key for row in rows[3:-1] for key in re.findall(r"`([\w-]+)`", row.split("|")[1])}
    keys = (keys | set(VARIABLES.values())) - {"pip", "index", "index-url", "extra-index-url"}
    write("uv.toml", "".join(f'{key} = "x"\n' for key in keys - {"universal"}))
    said = resolve("r.in --universal", code=2).err
    assert said.count(IGNORED) == 1
    serious = set(re.findall(r"([\w-]+) in uv.toml", said))
    others = keys - serious - {"universal"}
    assert all(re.search("build|config-settings|no-proxy|host", key) for key in others)
    write("uv.toml", "".join(f'{key} = "x"\n' for key in others))
    assert set(re.findall(r"([\w-]+) in uv.toml", resolve("r.in").err)) == others


@pytest.mark.parametrize(
    "text",
    [
        'link-mode = "copy"\nnew-key = 1\n[pip]\nno-header = true',
        'resolution = "highest"\nno-build = false\nexclude-newer = false\nfind-links = []',
        'fork-strategy = "requires-python"\nindex-strategy = "first-index"',
        f'{LOWEST}\n[pip]\nresolution = "highest"',
        '[[index]]\nname = "torch"\nurl = "https://torch.example/"\nexplicit = true',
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
        assert "uv.toml (cannot be read" in resolve(f"r.in {options}", code=2).err


def test_the_settings_of_a_named_project_count(resolve: Resolve) -> None:
    write("pyproject.toml", f"{PROJECT}[tool.uv]\n{LOWEST}")
    write(USER_FILE, 'resolution = "lowest-direct"')
    assert resolve("pyproject.toml --no-annotate") == ("lamp==2.0\n", "")
    write(USER_FILE, "no-build = true")
    assert "result: no-build in " in resolve("pyproject.toml", code=2).err
    assert resolve("pyproject.toml --no-annotate --no-config") == ("lamp==2.0\n", "")


INDEXES = [
    ('[[index]]\nurl = "URL"', "--extra-index-url"),
    ('[[index]]\nurl = "URL"\ndefault = true', "--index-url"),
    ('[pip]\nindex-url = "URL"', "--index-url"),
    ('extra-index-url = ["URL"]', "--extra-index-url"),
    ("UV_INDEX=company=URL", "--extra-index-url"),
    ("UV_EXTRA_INDEX_URL=URL", "--extra-index-url"),
    ("UV_DEFAULT_INDEX=URL", "--index-url"),
    ("UV_INDEX_URL=URL", "--index-url"),
]


@pytest.mark.parametrize(("text", "option"), INDEXES)
def test_an_index_stops_the_command_before_any_request(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch, text: str, option: str
) -> None:
    configure(
        text.replace('URL"', f'{company.url}"').replace("=URL", f"={company.url}"), monkeypatch
    )
    said = resolve("r.in", code=2).err
    assert resolve.index.requests + company.requests == []
    assert advised_options(said) == f"{option} {company.url}"
    followed = resolve(f"r.in {advised_options(said)}")
    assert followed.pins == {"lamp": "1.0"}
    assert IGNORED not in followed.err
    assert resolve("r.in --no-config --no-annotate") == ("lamp==9.0\n", "")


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
def test_the_advice_has_the_indexes_in_the_order_of_the_real_uv(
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
        options = advised_options(resolve("r.in", code=2).err)
        followed = resolve(f"r.in {options} --no-annotate")
    assert followed.out == of_uv
    assert IGNORED not in followed.err


def test_the_public_index_is_in_the_advice_if_uv_asks_it_first(resolve: Resolve) -> None:
    urls = [public_index_url(), "https://company.example/simple"]
    write("uv.toml", "".join(f'[[index]]\nurl = "{url}"\n' for url in urls))
    expected = " ".join(f"--extra-index-url {url}" for url in urls)
    assert advised_options(resolve("r.in", code=2).err) == expected


def test_the_own_node_keeps_its_place_in_the_advice(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    company.add("desk", wheel("desk", "1.0"))
    with node(settings.load().home, "--index-url", resolve.index.url) as running:
        monkeypatch.setenv("UV_INDEX", f"{running.url}/simple/ {company.url}")
        options = advised_options(resolve("lamp desk", code=2).err)
        followed = resolve(f"lamp desk {options}")
    assert followed.pins == {"desk": "1.0", "lamp": "9.0"}
    assert IGNORED not in followed.err


def test_an_index_in_a_folder_is_not_replaced_in_silence(resolve: Resolve) -> None:
    lamp = wheel("lamp", "1.0")
    Path("wheels").mkdir()
    Path("wheels", lamp.filename).write_bytes(lamp.content)
    write("uv.toml", '[[index]]\nurl = "wheels"')
    assert "serve it over HTTP" in resolve("r.in -f wheels", code=2).err

    write("uv.toml", '[[index]]\nurl = "wheels"\nformat = "flat"')
    assert advised_options(resolve("r.in", code=2).err) == "--find-links wheels"
    assert "a newer version on an index then wins" in resolve("r.in -f wheels", code=2).err

    write("uv.toml", '[[index]]\nurl = "wheels"\nformat = "flat"\ndefault = true')
    options = advised_options(resolve("r.in", code=2).err)
    followed = resolve(f"r.in {options}")
    assert followed.pins == {"lamp": "1.0"}
    assert IGNORED not in followed.err


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ('[[index]]\nurl = "URL"\nexplicit = true\ndefault = true', "turns the public index off"),
        ('[[index]]\nurl = "URL"\nexclude-newer = "2020-01-01"', "no option for its exclude-newer"),
        ('[pip]\npython-platform = "wasm32-pyodide2024"', "does not know that platform"),
    ],
)
def test_settings_that_no_option_can_replace(resolve: Resolve, text: str, advice: str) -> None:
    write("uv.toml", text.replace("URL", resolve.index.url))
    assert advice in resolve("r.in", code=2).err


def test_an_option_may_override_a_setting(resolve: Resolve) -> None:
    write("uv.toml", '[pip]\ngenerate-hashes = true\nno-binary = [":none:"]')
    assert resolve("r.in --no-generate-hashes").err == ""


def test_a_variable_may_name_an_explicit_index(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    write("uv.toml", f'[[index]]\nname = "company"\nurl = "{company.url}"\nexplicit = true')
    monkeypatch.setenv("UV_INDEX", "company")
    assert f"--extra-index-url {company.url}" in resolve("r.in", code=2).err


def test_a_command_that_names_another_index_stops(resolve: Resolve, company: FixtureIndex) -> None:
    write("uv.toml", f'[[index]]\nurl = "{company.url}"')
    write("extra.in", f"--extra-index-url {resolve.index.url}\nlamp\n")
    write("named.in", f"--index-url {resolve.index.url}\nlamp\n")
    for arguments in (f"r.in -i {resolve.index.url}", "named.in", "extra.in"):
        said = resolve(arguments, code=2).err
        assert f"index in uv.toml (add `--extra-index-url {company.url}`)" in said
    assert not resolve.index.requests
    # For uv too, the option replaces the default index.
    write("uv.toml", f'index-url = "{company.url}"')
    assert resolve(f"r.in -i {resolve.index.url}").err == ""


def test_known_indexes_do_not_stop_the_command(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_EXTRA_INDEX_URL", company.url)
    of_pip = [company.url.replace("://", "://ann:secret@"), resolve.index.url.rstrip("/")]
    known = [*of_pip, public_index_url(), f"{settings.load().url}/simple/"]
    monkeypatch.setenv("UV_INDEX", " ".join(known))
    assert resolve("r.in").err == ""
    # uv would take another package of the same name, because it asks them in the other order.
    monkeypatch.setenv("UV_INDEX", " ".join(reversed(of_pip)))
    said = resolve("r.in", code=2).err
    assert IGNORED in said
    assert resolve(f"r.in {advised_options(said)} --no-annotate") == ("lamp==9.0\n", "")
    monkeypatch.setenv("UV_INDEX", "http://node.example:4747/simple/")
    assert IGNORED in resolve("r.in", code=2).err


def test_credentials_are_neither_shown_nor_cached(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    resolve.index.switches.max_age = 600
    monkeypatch.setenv("UV_INDEX", "https://ann:hunter2@company.example/simple/")
    said = resolve("r.in", code=2).err + resolve(f"r.in -i {resolve.index.url}", code=2).err
    assert said.count("https://company.example/simple/`, with the credentials") == 2
    assert "hunter2" not in said
    resolve("r.in --no-config")
    cached = (path.read_bytes() for path in (tmp_path / "cache").rglob("*") if path.is_file())
    assert not any(b"hunter2" in each for each in cached)


@pytest.mark.full
def test_the_variables_are_those_of_the_real_uv() -> None:
    uv = programs.require("uv")
    text = subprocess.check_output([uv, "help", "pip", "compile"], text=True)
    # uv obeys these too, but its help does not say so.
    hidden = {"UV_PYTHON", "UV_NO_BINARY", "UV_NO_BINARY_PACKAGE", "UV_NO_BUILD"}
    hidden.add("UV_NO_BUILD_PACKAGE")
    harmless = (
        "CACHE|CONFIG|PROGRESS|PROJECT|WORKING_DIR|PYTHON|CERTS|TLS|LINK_MODE|KEYRING|COMMAND"
    )
    named = {
        name for name in re.findall(r"env:\s+.?(UV_\w+)", text) if not re.search(harmless, name)
    }
    assert named | hidden == set(VARIABLES)
