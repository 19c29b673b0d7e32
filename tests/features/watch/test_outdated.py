"""`dpip outdated`: which files and pins it checks, and what it says of the rest."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

from dpip.base.pip.indexes import public_index_url

pytestmark = pytest.mark.process
LAMP = wheel("lamp", "1.0")
PROJECT = "[project]\nname = 'shop'\nversion = '1'\n"
PACKAGE = "[[package]]\nname = 'lamp'\nversion = '1.0'\n"
LOCKS = {
    "uv.lock": f"version = 1\n{PACKAGE}source = {{ registry = '{public_index_url()}' }}\n",
    "poetry.lock": f"[metadata]\nlock-version = '2.1'\n{PACKAGE}",
}


@pytest.fixture(autouse=True)
def project(running_node, index, tmp_path, monkeypatch) -> None:
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    index.add("lamp", LAMP)
    index.add("desk", wheel("desk", "1.0", requires=["lamp"]))


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def block(subject: str = "lamp==1.0") -> None:
    dpip("block", subject, "--why", "drill").check_returncode()


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("uv.lock", "run `dpip run -- uv sync --upgrade-package lamp`"),
        ("poetry.lock", "run `dpip run -- poetry update lamp`"),
        ("requirements.txt", "pin another release of lamp, and install it"),
    ],
)
def test_it_finds_the_file_of_the_project_and_says_how_to_move_on(name, advice, monkeypatch):
    write({"pyproject.toml": PROJECT, "requirements.txt": "lamp==1.0", "src/shop.py": ""})
    write({name: LOCKS.get(name, "lamp==1.0")})
    block()
    done = dpip("outdated")
    line, last = done.stdout.splitlines()
    assert (done.returncode, last) == (1, f"Checked 1 package in {name}")
    assert line.startswith("lamp 1.0 is blocked by ")
    assert line.endswith(f"drill; {advice}")
    monkeypatch.chdir("src")
    assert dpip("outdated").stdout.endswith(f"Checked 1 package in {Path('..', name)}\n")


def test_only_a_member_of_a_workspace_has_the_lock_file_above_it(monkeypatch):
    root = f"{PROJECT}[tool.uv.workspace]\nmembers = ['till']\n"
    write({"pyproject.toml": root, "uv.lock": LOCKS["uv.lock"]})
    write({f"{name}/pyproject.toml": PROJECT.replace("shop", name) for name in ("till", "other")})
    monkeypatch.chdir("till")
    assert dpip("outdated").stdout == f"Checked 1 package in {Path('../uv.lock')}\n"
    monkeypatch.chdir("../other")
    done = dpip("outdated")
    assert (done.returncode, "found no lock file" in done.stderr) == (2, True)


def test_each_line_names_its_file_if_there_are_several():
    files = [str(Path("shop/uv.lock")), str(Path("billing/poetry.lock"))]
    write({file: LOCKS[Path(file).name] for file in files})
    block()
    command = "outdated", "-r", files[0], "-r", files[1]
    shop, billing, _ = dpip(*command).stdout.splitlines()
    assert shop.startswith(f"{files[0]}: lamp 1.0 is blocked")
    assert billing.startswith(f"{files[1]}: lamp 1.0 is blocked")
    assert billing.endswith("in billing, run `dpip run -- poetry update lamp`")
    lines = dpip(*command, "--json").stdout.splitlines()
    assert [json.loads(line)["file"] for line in lines] == files


def test_no_upgrade_is_advised_if_the_whole_project_is_blocked():
    write({"uv.lock": LOCKS["uv.lock"]})
    block("lamp")
    assert "drill; use another package\n" in dpip("outdated").stdout


@pytest.mark.parametrize("is_named", [False, True], ids=["upstream", "own-index"])
def test_a_yank_shows_at_once(index, is_named):
    with type(index)() as company:
        source = company if is_named else index
        company.add("lamp", LAMP)
        source.switches.max_age = 600
        write({"requirements.txt": f"-i {company.url}\nlamp==1.0" if is_named else "lamp==1.0"})
        assert dpip("outdated").returncode == 0
        source.projects["lamp"][0] = replace(LAMP, yanked="flickers")
        assert "lamp 1.0 is yanked: flickers" in dpip("outdated").stdout


def test_the_reason_for_a_yank_is_not_taken_for_that_of_a_block(index):
    index.projects["lamp"][0] = replace(LAMP, yanked="by mistake")
    write({"requirements.txt": "lamp==1.0"})
    assert "lamp 1.0 is yanked: by mistake" in dpip("outdated").stdout


@pytest.mark.parametrize(
    "requirements",
    [
        "-c constraints.txt\ndesk",
        "-f ./vendor\nlamp==1.0",
        "-f ./vendor\n--no-index\nlamp",
        f"./vendor/{LAMP.filename}",
        f"lamp @ http://127.0.0.1:9/{LAMP.filename}",
        "-e .\nlamp==1.0",
    ],
)
def test_a_block_is_found_for_each_pin_that_an_install_may_take(requirements):
    setup = "import setuptools\nsetuptools.setup(install_requires=open('more.txt').readlines())"
    write({"requirements.txt": requirements, "setup.py": setup, "vendor/README": ""})
    write({"constraints.txt": "desk==1.0\nlamp==1.0"})
    Path("vendor", LAMP.filename).write_bytes(LAMP.content)
    done = dpip("outdated")
    assert done.returncode == 0, done.stdout + done.stderr
    assert ("setup.py are known only after a build" in done.stderr) == ("-e ." in requirements)
    block()
    done = dpip("outdated")
    assert (done.returncode, done.stdout.count("lamp 1.0 is blocked")) == (1, 1)


def test_a_line_that_cannot_be_read_is_no_good_news():
    write({"requirements.txt": "lamp==1.0\n-r missing.txt"})
    done = dpip("outdated")
    assert (done.returncode, done.stdout) == (9, "Checked 1 package in requirements.txt\n")
    assert "missing.txt" in done.stderr


def test_the_pinned_requirements_files_beside_the_usual_one_are_checked_too():
    files = {"requirements.txt": "lamp==1.0", "requirements-dev.txt": "lamp==1.0"}
    write(files | {"requirements-docs.txt": "desk"})
    assert dpip("outdated").stdout.endswith("in requirements.txt, requirements-dev.txt\n")


def test_a_locked_repository_is_named_as_not_checked():
    lock = 'lock-version = "1.0"\ncreated-by = "pip"\n[[packages]]\nname = "rug"\nversion = "1"\n'
    lock += f'vcs = {{ type = "git", url = "https://git.example/rug", commit-id = "{"a" * 40}" }}\n'
    write({"pylock.toml": lock})
    assert "not checked in pylock.toml: rug (from git)" in dpip("outdated").stderr


def test_one_line_names_all_that_is_not_pinned():
    needs = "dependencies = ['lamp==1.0', 'desk']\n"
    extras = "[project.optional-dependencies]\na = ['rug']\nb = ['rug']\n"
    write({"pyproject.toml": f"{PROJECT}{needs}{extras}[dependency-groups]\ndev = ['desk']\n"})
    done = dpip("outdated", "-r", "pyproject.toml")
    assert done.returncode == 0
    assert done.stderr == "note: not checked in pyproject.toml: desk, rug (not pinned)\n"


@pytest.mark.parametrize("usual", ["requirements.txt", "uv.lock", None])
@pytest.mark.parametrize(
    "name",
    ["dev-requirements.txt", "requirements.dev.txt", "requirements/dev.txt", "requirements.py.in"],
)
def test_it_has_the_file_patterns_of_prefetch(usual, name):
    write({name: "desk==1.0", "examples/requirements.txt": "invalid =="})
    if usual:
        write({usual: LOCKS.get(usual, "lamp==1.0")})
    block("desk==1.0")
    done = dpip("outdated")
    assert (done.returncode, done.stderr) == (1, "")
    assert "desk 1.0 is blocked" in done.stdout


def test_the_members_of_a_workspace_and_included_pins_count():
    root = f"{PROJECT}[tool.uv.workspace]\nmembers = ['till']\n"
    write({"pyproject.toml": root, "uv.lock": LOCKS["uv.lock"], "till/pins": "desk==1.0"})
    write({"till/pyproject.toml": PROJECT.replace("shop", "till")})
    write({"till/requirements-dev.txt": "-r pins"})
    last = f"Checked 2 packages in uv.lock, {Path('till/requirements-dev.txt')}\n"
    assert dpip("outdated").stdout == last


def test_a_found_file_that_cannot_be_read_is_named_and_hides_no_other():
    write({"requirements.txt": "lamp==1.0"})
    Path("requirements-dev.txt").write_bytes(b"# f\x81r Tests\ndesk==1.0\n")
    done = dpip("outdated")
    assert (done.returncode, done.stdout) == (9, "Checked 1 package in requirements.txt\n")
    assert "cannot read requirements-dev.txt" in done.stderr


@pytest.mark.parametrize("name", ["requirements.txt", "pdm.lock"])
def test_only_a_named_file_gets_the_value_of_a_variable(index, name):
    with type(index)() as other:
        other.add("lamp", LAMP)
        url = other.url.replace("://", "://x:${CLOUD_SECRET}@")
        if name == "pdm.lock":
            source = f"[[tool.pdm.source]]\nname = 'other'\nurl = '{url}'\n"
            lock = f"[metadata]\nlock_version = '4.5.0'\n{PACKAGE}"
            write({"pyproject.toml": PROJECT + source, name: lock})
        else:
            write({name: f"--extra-index-url {url}\nlamp==1.0"})
        index.projects.clear()
        done = dpip("outdated", CLOUD_SECRET="s3cret")
        assert (done.returncode, "does not read ${CLOUD_SECRET}" in done.stdout) == (9, True)
        done = dpip("outdated", "-r", name)
        assert (done.returncode, "CLOUD_SECRET is not set" in done.stdout) == (9, True)
        assert other.requests + index.requests == []
        assert dpip("outdated", "-r", name, CLOUD_SECRET="s3cret").returncode == 0
        assert any("authorization" in seen.headers for seen in other.requests)


@pytest.mark.parametrize(
    "files",
    [
        {"requirements.txt": "desk==1.0  # via lamp\nlamp==1.0  # via -r requirements.in\n"},
        {"requirements.txt": "desk==1.0\n # via\n #  -c pins\n #  lamp\nlamp==1.0\n # via me"},
        {"requirements.txt": "-c pins\nlamp==1.0", "pins": "desk==1.0"},
        {
            "pyproject.toml": f"{PROJECT}[dependency-groups]\ndev = ['Lamp']\n",
            "poetry.lock": LOCKS["poetry.lock"] + PACKAGE.replace("lamp", "desk"),
        },
    ],
)
def test_direct_dependencies_come_first_and_the_other_news_take_one_line(index, files):
    write(files)
    index.add("lamp", wheel("lamp", "2.0"))
    index.add("desk", wheel("desk", "2.0"))
    lamp, desk = (f"{name} 2.0 is released (locked: 1.0)" for name in ("lamp", "desk"))
    others = "Indirect dependencies with newer releases: desk (-v lists them)"
    assert dpip("outdated").stdout.splitlines()[:-1] == [lamp, others]
    assert dpip("outdated", "-v").stdout.splitlines()[:-1] == [lamp, desk]
    objects = map(json.loads, dpip("outdated", "--json").stdout.splitlines())
    assert [(row["name"], row["indirect"]) for row in objects] == [("lamp", False), ("desk", True)]
    block("desk==1.0")
    assert dpip("outdated").stdout.startswith("desk 1.0 is blocked")


@pytest.mark.parametrize(
    ("settings", "is_news"),
    [
        ("exclude-newer = '2026-03-01T00:00:00Z'", False),
        ("exclude-newer = '2026-07-01T00:00:00Z'", True),
        ("exclude-newer-package = { lamp = '2026-03-01T00:00:00Z' }", False),
    ],
)
def test_a_release_after_exclude_newer_is_no_news(index, settings, is_news):
    index.add("lamp", replace(wheel("lamp", "2.0"), upload_time="2026-06-01T00:00:00Z"))
    write({"pyproject.toml": f"{PROJECT}[tool.uv]\n{settings}\n", "uv.lock": LOCKS["uv.lock"]})
    assert ("lamp 2.0 is released" in dpip("outdated").stdout) == is_news


@pytest.mark.parametrize(
    "files",
    [{".python-version": "3.11"}, {"env/pyvenv.cfg": "home = /usr/bin\nversion = 3.11.4\n"}],
)
def test_a_release_for_a_newer_python_than_the_one_in_use_is_no_news(index, files):
    index.add("lamp", wheel("lamp", "1.1", requires_python=">=3.11.2"))
    index.add("lamp", wheel("lamp", "2.0", requires_python=">=3.14"))
    write({"requirements.txt": "lamp==1.0", **files})
    done = dpip("outdated", VIRTUAL_ENV=str(Path("env").absolute()))
    assert done.stdout.startswith("lamp 1.1 is released")


@pytest.mark.parametrize("options", [(), ("-r", "environment.yml")])
def test_the_pip_section_of_conda_is_checked(options):
    write({"environment.yml": "name: shop\ndependencies:\n- pip\n- pip:\n  - lamp==1.0\n"})
    block()
    assert dpip("outdated", *options).stdout.startswith("lamp 1.0 is blocked")


@pytest.mark.parametrize("name", ["pdm.dev.lock", "conda-lock.yml", "packages.json"])
def test_another_kind_of_file_is_refused_in_plain_words(name):
    write({name: LOCKS["poetry.lock"]})
    done = dpip("outdated", "-r", name)
    assert done.returncode == 2
    assert f"{name} is neither a valid requirements file nor a lock file" in done.stderr


@pytest.mark.parametrize(
    "files",
    [
        {"pyproject.toml": "[tool.ruff]\nline-length = 100\n"},
        {"pyproject.toml": f"{PROJECT}dependencies = ['lamp==1.0', 'desk']\n"},
        {"pyproject.toml": f"{PROJECT}dynamic = ['dependencies']\n"},
        {"pyproject.toml": "[tool.poetry]\nname = 'shop'\n[tool.poetry.dependencies]\nlamp = '^1'"},
        {"setup.py": "import setuptools\nsetuptools.setup(install_requires=compute())"},
        {"Pipfile": "[packages]\nlamp = '*'\n"},
        {"requirements-dev.txt": "# nothing yet\n", "requirements.in": "lamp"},
        {"environment.yml": "dependencies:\n- numpy\n"},
    ],
)
def test_files_without_pins_of_their_own_change_nothing(files):
    write({"requirements.txt": "lamp==1.0", **files})
    done = dpip("outdated")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == "Checked 1 package in requirements.txt\n"
