"""A package for which a project names a source never comes from elsewhere."""

from __future__ import annotations

import re
import tomllib
import zipfile
from pathlib import Path

import pytest
from tests.cli.projects import Checkout, commit, project
from tests.features.resolve.local_project import FILES
from tests.features.resolve.resolving import built_sdist
from tests.lib.programs import ROOT
from tests.lib.systems import needs_symlinks
from tests.lib.wheels import wheel

from dpip.base.pip.option_table import options_of_files
from dpip.projects import sources

WORKSPACE = '[tool.uv.workspace]\nmembers = ["packages/*"]\n'
OWN = '[[tool.uv.index]]\nname = "own"\nurl = "OWN_INDEX"\nexplicit = true\n'
MEMBER = {"packages/inhouse/pyproject.toml": project("inhouse")}
PDM = '[[tool.pdm.source]]\nname = "own"\nurl = "OWN_INDEX"\ninclude_packages = ["inh*"]'
POETRY = '[[tool.poetry.source]]\nname = "own"\nurl = "OWN_INDEX"\npriority = "explicit"\n'


def uv(source: str) -> str:
    return f"[tool.uv.sources]\nInHouse = {source}\n"


def poetry(source: str) -> str:
    return f"[tool.poetry.dependencies]\ninhouse = {source}\n"


@pytest.mark.parametrize(
    ("tables", "line"),
    [
        (WORKSPACE + uv("{workspace = true}"), "-e ./packages/inhouse"),
        (WORKSPACE, "-e ./packages/inhouse"),
        (uv('{path = "packages/inhouse"}'), "./packages/inhouse"),
        (OWN + uv('{index = "own"}'), "inhouse==1.0"),
        (POETRY + poetry('{source = "own", python = "^3.8"}'), "inhouse==1.0"),
        (poetry('{path = "packages/inhouse", develop = true}'), "-e ./packages/inhouse"),
        (PDM, "inhouse==1.0"),
    ],
)
def test_sources_are_followed(checkout: Checkout, tables: str, line: str) -> None:
    groups = '[dependency-groups]\ndev = ["inhouse"]\nindirect = ["plugin"]\n'
    checkout.write({"pyproject.toml": project("app", "inhouse", more=groups + tables), **MEMBER})
    checkout.write({"r.txt": "-e .", "../other/r.txt": "../app"})
    for arguments in ("-r pyproject.toml", "--group dev", "--group indirect", ".", "-r r.txt"):
        assert line in checkout.pins(arguments), arguments
    assert checkout.public.count("/simple/inhouse") == 0
    if tables != PDM:  # whose index is for all names
        assert "inhouse==9.0" in checkout.pins(". --no-sources")


def test_a_member_inherits_the_sources_of_its_workspace(checkout: Checkout) -> None:
    checkout.write({"pyproject.toml": WORKSPACE + OWN + uv('{index = "own"}')})
    checkout.write({"packages/web/pyproject.toml": project("web", "inhouse", "lamp")})
    assert checkout.pins("-r packages/web/pyproject.toml") == ["inhouse==1.0", "lamp==2.0"]
    assert "cannot tie inhouse to one index" in checkout.stderr
    assert f"--extra-index-url {checkout.own.url}\n" in checkout.run("resolve packages/web")


@pytest.mark.parametrize("limit", ["", ', extra = "all"'])
def test_sources_of_a_local_dependency_and_of_its_extra(checkout: Checkout, limit: str) -> None:
    extra = '[project.optional-dependencies]\nall = ["inhouse"]\n'
    extra += uv(f'{{path = "../inhouse"{limit}}}')
    checkout.write({"packages/web/pyproject.toml": project("web", more=extra), **MEMBER})
    checkout.public.add("site", wheel("site", "1.0", requires=["web[all]"]))
    checkout.write({"a.txt": "packages/web[all]", "b.txt": "packages/web\nsite"})
    for name in ("a.txt", "b.txt"):
        assert "./packages/inhouse" in checkout.pins(f"-r {name}")


def test_sources_by_marker_and_by_extra(checkout: Checkout) -> None:
    source = uv("""[{index = "own", marker = "sys_platform == 'win32'"}]""")
    checkout.write({"pyproject.toml": project("app", "inhouse", more=OWN + source)})
    assert checkout.pins("-r pyproject.toml --universal") == [
        "inhouse==1.0 ; sys_platform == 'win32'",
        "inhouse==9.0 ; sys_platform != 'win32'",
    ]
    extras = '[project.optional-dependencies]\ncpu = ["inhouse"]\ngpu = ["inhouse"]\n'
    source = uv('[{index = "own", extra = "cpu"}, {path = "packages/inhouse", extra = "gpu"}]')
    checkout.write({"pyproject.toml": project("app", more=extras + OWN + source), **MEMBER})
    assert checkout.pins("-r pyproject.toml --extra cpu") == ["inhouse==1.0"]
    assert checkout.pins(".[gpu]") == [".", "./packages/inhouse"]
    assert "inhouse is required from two" in checkout.error("-r pyproject.toml --all-extras", 1)


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("{workspace = true}", "no such member"),
        ('{index = "other"}', "declares no index 'other'"),
        ('{git = "https://git.invalid/a", lfs = true}', "the key 'lfs'"),
        ('{future = "x"}', "it needs one of the keys"),
        ('{path = "nowhere"}', "no such file"),
    ],
)
def test_a_source_that_cannot_be_followed_is_an_error_where_it_is_needed(
    checkout: Checkout, source: str, reason: str
) -> None:
    checkout.write({"pyproject.toml": project("app", "lamp", more=uv(source))})
    assert checkout.pins("-r pyproject.toml") == ["lamp==2.0"]
    assert reason in checkout.error("-r pyproject.toml plugin", 1)
    assert "pyproject.toml, line 6" in checkout.stderr


def test_an_index_that_lacks_its_package_is_not_replaced(checkout: Checkout) -> None:
    del checkout.own.projects["inhouse"]
    checkout.write({"pyproject.toml": project("app", "inhouse", more=OWN + uv('{index = "own"}'))})
    assert "its source does not have it" in checkout.error("-r pyproject.toml", 1)


def test_a_script_with_a_source_and_its_credentials(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("UV_INDEX_OWN_USERNAME", "me")
    monkeypatch.setenv("UV_INDEX_OWN_PASSWORD", "s3/cret")
    block = 'dependencies = ["inhouse"]\n' + OWN + uv('{index = "own"}')
    lines = ["/// script", *block.splitlines(), "///"]
    checkout.write({"run.py": "".join(f"# {line}\r\n" for line in lines)})
    checkout.own.switches.credentials = ("me", "s3/cret")
    assert checkout.pins("-r run.py") == ["inhouse==1.0"]
    assert "cret" not in checkout.run("resolve -r run.py --format pylock")


def test_a_virtual_project_and_a_group_that_names_its_project(checkout: Checkout) -> None:
    tables = '[dependency-groups]\ndev = ["app"]\n' + uv('{path = "v", package = false}')
    checkout.write({"pyproject.toml": project("app", "inhouse", more=tables)})
    checkout.write({"v/pyproject.toml": project("inhouse", "lamp")})
    assert checkout.pins("--group dev") == [".", "lamp==2.0"]


@pytest.mark.process
def test_a_repository_with_a_workspace(checkout: Checkout) -> None:
    checkout.write({f"../repo/{name}": text for name, text in MEMBER.items()})
    checkout.write({"../repo/pyproject.toml": project("web", "inhouse", more=WORKSPACE)})
    repository = checkout.folder.with_name("repo")
    exact = f"git+{repository.as_uri()}@{commit(repository)}"
    source = f'[tool.uv.sources]\nweb = {{git = "{repository.as_uri()}"}}'
    checkout.write({"pyproject.toml": project("app", "web", more=source)})
    assert checkout.pins("-r pyproject.toml") == [
        f"inhouse @ {exact}#subdirectory=packages/inhouse",
        f"web @ {exact}",
    ]


BACKEND = b"""
import os, shutil
def build_wheel(directory, *_):
    return os.path.basename(shutil.copy("app-1-py3-none-any.whl", directory))
"""


@pytest.mark.process
def test_the_build_of_a_source_archive_follows_the_sources(checkout: Checkout) -> None:
    log = checkout.folder / "log"
    checkout.public.add("src", built_sdist(wheel("src", "1.0"), log, ["inhouse"]))
    checkout.pins("src")
    checkout.public.requests.clear()
    checkout.write({"pyproject.toml": project("app", "src", more=OWN + uv('{index = "own"}'))})
    assert checkout.pins("-r pyproject.toml") == ["src==1.0"]
    assert checkout.own.count("/packages/inhouse"), "the earlier build has had a stranger's"
    assert checkout.public.count("/simple/inhouse") == 0


@pytest.mark.process
def test_pack_builds_and_packs_with_the_sources(checkout: Checkout) -> None:
    checkout.own.add("inhouse", wheel("inhouse", "2.0", files={"backend.py": BACKEND}))
    system = '[build-system]\nrequires = ["inhouse"]\nbuild-backend = "backend"\n'
    text = project("app", "inhouse", more=system + OWN + uv('{index = "own"}'))
    checkout.write({"pyproject.toml": text})
    built = wheel("app", "1", requires=["inhouse"], files={"app/__main__.py": b""})
    (checkout.folder / built.filename).write_bytes(built.content)
    checkout.run("pack . -m app -o app.pyz --include --python-version 3.11")
    with zipfile.ZipFile("app.pyz") as archive:
        assert any("inhouse-2.0" in name for name in archive.namelist())
    assert checkout.public.count("/simple/inhouse") == 0


@pytest.mark.parametrize(
    ("setting", "pins"),
    [
        ('constraint-dependencies = ["lamp<2"]', ["lamp==1.0"]),
        ('override-dependencies = ["lamp==1.0"]', ["lamp==1.0"]),
        ('exclude-dependencies = ["lamp"]', []),
        ('resolution = "lowest"', ["lamp==1.0"]),
        ('prerelease = "allow"', ["lamp==3.0a1"]),
        ('pip.prerelease-package = {Lamp = "allow"}', ["lamp==3.0a1"]),
        ('exclude-newer = "2001-01-01"\nexclude-newer-package = {lamp = false}', ["lamp==2.0"]),
        ('extra-index-url = ["OWN_INDEX"]', ["lamp==0.1"]),
        ('index = [{url = "OWN_INDEX"}]', ["lamp==0.1"]),
        ('exclude-newer = "2001-01-01"', None),
        ('no-binary-package = ["lamp"]', None),
    ],
)
def test_settings_are_obeyed(checkout: Checkout, setting: str, pins: list[str] | None) -> None:
    checkout.write({"pyproject.toml": project("app", "lamp", more=f"[tool.uv]\n{setting}")})
    if pins is None:
        assert "no solution" in checkout.error("-r pyproject.toml", 1)
    else:
        assert (checkout.pins("-r pyproject.toml"), checkout.stderr) == (pins, "")


def test_limits_on_releases_do_not_apply_to_local_projects(checkout: Checkout) -> None:
    tables = f'[tool.uv]\nexclude-newer = "7 days"\nprerelease = "disallow"\n{WORKSPACE}'
    checkout.write({"pyproject.toml": project("app", "inhouse", more=tables)})
    checkout.write({name: text.replace('"1"', '"1.dev1"') for name, text in MEMBER.items()})
    assert checkout.pins("-r pyproject.toml") == ["-e ./packages/inhouse"]


@pytest.mark.process
def test_a_dynamic_project_is_written_only_if_something_requires_it(checkout: Checkout) -> None:
    tables = 'dynamic = ["dependencies"]\noptional-dependencies.x = []\n'
    tables += '[dependency-groups]\ndev = ["local"]'
    text = FILES["pyproject.toml"].replace('dependencies = ["lib<2"]', tables)
    checkout.write({**FILES, "pyproject.toml": text})
    checkout.public.add("lib", wheel("lib", "1.0"))
    assert checkout.pins("-r pyproject.toml --all-extras") == ["lib==1.0"]
    assert checkout.pins("-r pyproject.toml --no-deps") == ["lib==1.0"]
    assert checkout.pins("-r pyproject.toml --group dev") == ["lib==1.0", "."]


def test_options_come_before_uv_toml_and_that_before_pyproject(checkout: Checkout) -> None:
    tables = """[tool.uv]\nprerelease = "allow"\nenvironments = ["os_name == 'nt'"]"""
    checkout.write({"pyproject.toml": project("app", "lamp", more=tables)})
    checkout.write({"uv.toml": 'resolution = "lowest"'})
    assert checkout.pins("-r pyproject.toml --universal") == ["lamp==1.0 ; os_name == 'nt'"]
    assert checkout.pins("-r pyproject.toml --resolution highest") == ["lamp==2.0"]
    lock = tomllib.loads(checkout.run("resolve -r pyproject.toml --universal --format pylock"))
    assert lock["environments"] == ["os_name == 'nt'"]


@pytest.mark.parametrize(
    ("setting", "options", "version"),
    [
        ('prerelease = "allow"', "--prerelease disallow", "2.0"),
        ('prerelease = "allow"', "--prerelease if-necessary", "2.0"),
        ('prerelease = "allow"', "--only-final lamp", "2.0"),
        ('prerelease = "disallow"', "--pre", "3.0a1"),
        ('prerelease = "disallow"', "--prerelease if-necessary lamp>2", "3.0a1"),
        ('prerelease = "allow"', "--only-final :all: -r pre.txt", "3.0a1"),
        ('prerelease-package.lamp = "disallow"', "--pre", "2.0"),
        ('prerelease-package.lamp = "disallow"', "--all-releases lamp", "3.0a1"),
        ('no-binary-package = ["lamp"]', "--only-binary lamp", "2.0"),
    ],
)
def test_the_choices_of_the_command_come_before_those_of_the_project(
    checkout: Checkout, setting: str, options: str, version: str
) -> None:
    tables = f"[tool.uv]\n{setting}"
    checkout.write({"pyproject.toml": project("app", "lamp", more=tables), "pre.txt": "--pre"})
    output = checkout.run(f"resolve -r pyproject.toml {options}")
    assert f"lamp=={version}\n" in output
    assert "--no-binary" not in output


def test_the_dependencies_of_a_project_are_not_omitted(checkout: Checkout) -> None:
    checkout.write({"pyproject.toml": project("app", "lamp")})
    assert "--only-deps" in checkout.error("pyproject.toml --only-deps")
    assert checkout.pins(". --only-deps") == ["lamp==2.0"]


def test_a_universal_lock_is_made_in_an_environment_that_has_the_required_patch(
    checkout: Checkout,
) -> None:
    script = '# /// script\n# requires-python = ">=3.12.3"\n# dependencies = ["lamp"]\n# ///\n'
    checkout.write({"run.py": script, ".venv/bin/python": ""})
    checkout.write({".venv/pyvenv.cfg": "version = 3.12.8"})
    assert checkout.pins("run.py --universal") == ["lamp==2.0"]
    checkout.write({".venv/pyvenv.cfg": "version = 3.12.2"})
    assert "needs Python >=3.12.3, not 3.12.2" in checkout.error("run.py --universal")


@pytest.mark.parametrize(
    ("other", "path"),
    [
        ({"uv.toml": "offline = false"}, "pyproject.toml"),
        ({"pyproject.toml": WORKSPACE}, "packages/web/pyproject.toml"),
    ],
    ids=["beside uv.toml", "in a member"],
)
def test_an_index_that_is_no_setting_of_uv_is_only_for_sources(
    checkout: Checkout, other: dict[str, str], path: str
) -> None:
    tables = OWN.replace("explicit = true", "") + uv('{index = "own"}')
    checkout.write({**other, path: project("web", "inhouse", "lamp<1", more=tables)})
    assert "lamp" in checkout.error(f"-r {path}", 1)
    checkout.write({path: project("web", "inhouse", "lamp", more=tables)})
    assert checkout.pins(f"-r {path}") == ["inhouse==1.0", "lamp==2.0"]
    assert "is used only for the sources that name it" in checkout.stderr


def test_other_settings_stop_the_command_or_are_named_in_warnings(checkout: Checkout) -> None:
    tables = '[tool.uv]\nlink-mode = "copy"\ntorch-backend = "cpu"\nfuture = 1\n'
    tables += '[tool.pdm.resolution]\nexcludes = ["lamp"]'
    checkout.write({"pyproject.toml": project("app", "lamp", more=tables)})
    error = checkout.error("-r pyproject.toml")
    assert "excludes is ignored" in error
    assert "future" not in error
    checkout.pins("-r pyproject.toml --no-config")
    assert checkout.stderr.splitlines() == [
        "warning: pyproject.toml, line 7: tool.uv.torch-backend is ignored",
        "warning: pyproject.toml, line 8: tool.uv.future is ignored",
        "warning: pyproject.toml, line 10: tool.pdm.resolution.excludes is ignored",
    ]


@pytest.mark.parametrize(
    ("tables", "said"),
    [
        ('[project.optional-dependencies]\na = [\n"lamp",\n"lamp 2",\n]', "line 8: invalid req"),
        ("[tool.uv]\nconstraint-dependencies = 5", "line 6: tool.uv.constraint-dependencies must"),
        ('[tool.uv]\n\nexclude-newer = "soon"', "line 7: invalid date"),
        (uv('{path = ".", marker = "nonsense"}'), "line 6: "),
    ],
)
def test_errors_name_file_and_line(checkout: Checkout, tables: str, said: str) -> None:
    checkout.write({"pyproject.toml": project("app", more=tables)})
    assert f"error: pyproject.toml, {said}" in checkout.error("-r pyproject.toml")


def test_the_reference_names_every_key_of_sources_and_option() -> None:
    page = (ROOT / "docs" / "reference" / "project-files.md").read_text("utf-8")
    known = set(sources.UV_SOURCE_KEYS).union(*sources.UV_SOURCE_KEYS.values())
    known |= {f"--{name}" for name in options_of_files().names.values()}
    assert not known - set(re.findall(r"`([\w-]+)`", page))


def test_a_member_may_be_in_a_hidden_folder(checkout: Checkout) -> None:
    root = "# Video encoding: wrappers\n" + project("app", "inhouse", more=WORKSPACE)
    checkout.write({"pyproject.toml": root, "packages/.a/pyproject.toml": project("inhouse")})
    assert "-e ./packages/.a" in checkout.pins("-r pyproject.toml")


def test_too_many_folders_are_an_error_and_lose_no_member(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.projects.workspace.MAX_MATCHES", 4)
    root = project("app", "inhouse", more=WORKSPACE.replace("*", "**"))
    checkout.write({"pyproject.toml": root, **MEMBER})
    checkout.write({f"packages/{name}.txt": "" for name in "abcd"})
    assert "-e ./packages/inhouse" in checkout.pins("-r pyproject.toml")
    checkout.write({f"packages/.venv/{name}/__init__.py": "" for name in "abcd"})
    assert "lead to more than 4 folders" in checkout.error("-r pyproject.toml")


def test_patterns_that_search_the_same_tree_count_it_once(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.projects.workspace.MAX_MATCHES", 50)
    checkout.write({**MEMBER, **{f"node_modules/m{n}/index.js": "" for n in range(30)}})

    def write_root(others: int) -> None:
        patterns = '", "'.join(["**/inhouse", *(f"**/other{n}" for n in range(others))])
        tables = WORKSPACE.replace("packages/*", patterns)
        checkout.write({"pyproject.toml": project("app", "inhouse", more=tables)})

    write_root(others=3)
    assert "-e ./packages/inhouse" in checkout.pins("-r pyproject.toml")
    write_root(others=50)
    assert "lead to more than 50 folders" in checkout.error("-r pyproject.toml")


@pytest.mark.parametrize("pattern", ["packages/**", "missing/../packages/*"])
def test_a_pattern_matches_what_it_does_for_uv(checkout: Checkout, pattern: str) -> None:
    root = project("app", "inhouse", more=WORKSPACE.replace("packages/*", pattern))
    # As a member, this one would be refused for its name.
    checkout.write({"packages/pyproject.toml": project("inhouse")})
    checkout.write({"pyproject.toml": root, **MEMBER})
    assert "-e ./packages/inhouse" in checkout.pins("-r pyproject.toml")


@needs_symlinks
@pytest.mark.parametrize("pattern", ["**/missing", "*/" * 8 + "missing"])
def test_a_search_through_links_ends_even_if_nothing_matches(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, pattern: str
) -> None:
    monkeypatch.setattr("dpip.projects.workspace.MAX_MATCHES", 100)
    root = project("app", more=WORKSPACE.replace("packages/*", pattern))
    checkout.write({"pyproject.toml": root})
    for name in "ab":
        Path(name).symlink_to(".")
    assert "lead to more than 100 folders" in checkout.error("-r pyproject.toml")


def test_two_members_with_one_name_are_refused(checkout: Checkout) -> None:
    checkout.write({"pyproject.toml": project("app", "inhouse", more=WORKSPACE), **MEMBER})
    checkout.write({"packages/other/pyproject.toml": project("inhouse")})
    assert "are both named inhouse" in checkout.error("-r pyproject.toml")


def test_a_project_is_not_named_by_a_url(checkout: Checkout) -> None:
    checkout.write({"pyproject.toml": project("app", "inhouse")})
    assert "by its path" in checkout.error(f"-r {Path('pyproject.toml').absolute().as_uri()}")
