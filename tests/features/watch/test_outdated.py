"""`dpip outdated`: which files and pins it checks, and what it says of the rest."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

from dpip.base.pip.indexes import public_index_url
from dpip.projects.upgrades import advice_to_upgrade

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


@pytest.mark.parametrize(
    ("requirement", "lock", "command"),
    [
        ("lamp>=1.0", "uv.lock", "uv add 'lamp!=1.0'"),
        ("Lamp (>=1.0,<2.0)", "poetry.lock", "poetry add 'lamp!=1.0'"),
        ("lamp>=0.9", "uv.lock", "uv sync --upgrade-package lamp"),
        ("lamp>=1.0; os_name == 'nt'", "uv.lock", "uv sync --upgrade-package lamp"),
    ],
)
def test_the_advice_loosens_a_bound_that_allows_nothing_older(requirement, lock, command):
    write({"pyproject.toml": f'{PROJECT}dependencies = ["{requirement}"]\n', lock: ""})
    assert advice_to_upgrade(Path(lock), "lamp", "1.0") == f"run `dpip run -- {command}`"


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
