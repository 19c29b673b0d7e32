"""What an earlier output file lets a resolve request early, and what it does not."""

import threading
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.wheels import wheel

CHAIN = ("desk", "lamp", "bulb", "wire")


def add_chain(index):
    for name, following in zip(CHAIN, (*CHAIN[1:], ""), strict=True):
        index.add(name, wheel(name, "1.0", requires=[following] if following else []))


@dataclass
class WaitsForWire(FixtureIndex):
    """Sends no file until the page at the end of the chain has been requested."""

    is_asked: threading.Event = field(default_factory=threading.Event)

    def handler(self):
        is_asked = self.is_asked

        class Handler(IndexHandler):
            def answer(self):
                if self.path == "/simple/wire/":
                    is_asked.set()
                if self.path.startswith("/simple/") or is_asked.wait(30):
                    super().answer()
                else:
                    self.send(404, "text/plain", b"")

        return Handler


@pytest.mark.parametrize("name", ["out.txt", "out.json", "pylock.toml"])
@pytest.mark.parametrize("options", ["", "--upgrade"])
def test_the_pages_of_a_lock_do_not_wait_for_metadata(resolve, name, options):
    with WaitsForWire() as index:
        add_chain(index)
        index.is_asked.set()
        resolve(f"desk -o {name} --no-cache -i {index.url}")
        index.is_asked.clear()
        index.requests.clear()
        resolve(f"desk -o {name} --no-cache -i {index.url} {options}")
    assert index.count("/simple/") == len(CHAIN)


def test_a_name_that_is_no_longer_required_is_not_requested(resolve):
    add_chain(resolve.index)
    resolve.index.add("sofa", wheel("sofa", "1.0"))
    resolve("desk sofa -o out.txt --no-cache")
    resolve.index.requests.clear()
    resolve("sofa -o out.txt --no-cache")
    assert resolve.index.count("/simple/") == 1


@pytest.mark.parametrize("options", ["--exclude lamp", "--no-deps"])
def test_what_is_left_out_is_not_requested(resolve, options):
    add_chain(resolve.index)
    resolve("desk -o out.txt --no-cache")
    resolve.index.requests.clear()
    resolve(f"desk -o out.txt --no-cache {options}")
    assert resolve.index.count("/simple/") == 1


@pytest.mark.parametrize("name", ["out.txt", "out.json", "pylock.toml"])
def test_private_names_stay_secret_if_the_command_has_lost_their_index(resolve, name):
    resolve.index.add("desk", wheel("desk", "9.0"))
    with FixtureIndex() as company:
        add_chain(company)
        resolve(f"desk -o {name} --no-cache --extra-index-url {company.url}")
    resolve(f"desk -o {name} --no-cache")
    assert resolve.index.count("/simple/") == resolve.index.count("/simple/desk/")


def test_a_name_with_a_source_goes_only_to_that(resolve):
    add_chain(resolve.index)
    project = '[project]\nname = "app"\nversion = "1"\ndependencies = ["desk", "bulb"]\n'
    with FixtureIndex() as company:
        company.add("bulb", wheel("bulb", "1.0"))
        source = f'index = [{{name = "a", url = "{company.url}", explicit = true}}]'
        text = f'{project}[tool.uv]\n{source}\nsources.bulb.index = "a"'
        Path("pyproject.toml").write_text(text)
        for _ in range(2):
            resolve("pyproject.toml -o out.txt --no-cache")
    assert resolve.index.count("/simple/bulb") == 0
