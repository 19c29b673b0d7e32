"""Pins stay where they can, and a changed output file says what has changed."""

from __future__ import annotations

import os
import re
import tomllib
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve, pins_in
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import sdist, wheel

pytestmark = pytest.mark.process

LOCK = Path("lock.txt")


@pytest.fixture(autouse=True)
def packages(resolve: Resolve) -> None:
    for version in ("1.0", "2.0"):
        resolve.index.add("bulb", wheel("bulb", version))
        resolve.index.add("cable", wheel("cable", version))
        resolve.index.add("shade", wheel("shade", version, requires=[f"bulb>={version}"]))
    resolve.index.add("lamp", wheel("lamp", "1.0", requires=["bulb", "cable"]))
    resolve.index.add("plug", wheel("plug", "1.0", requires=["cable>=2"]))
    LOCK.write_text("bulb==1.0\ncable==1.0\nlamp==1.0\n")


@pytest.mark.parametrize("output", ["a.txt", "a.txt --universal", "pylock.toml", "a.json"])
def test_a_new_package_gets_the_release_that_fits_the_pins(resolve: Resolve, output: str) -> None:
    assert resolve(f"lamp bulb==1.0 -o {output}").err == ""
    assert resolve(f"shade lamp -o {output}").err == "Added shade 1.0\n"


def test_only_the_pin_that_must_move_does_and_that_is_said_once(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    command = "shade plug lamp -o lock.txt"
    *changes, warning = resolve(command).err.splitlines()
    assert changes == ["Updated cable 1.0 -> 2.0", "Added plug 1.0", "Added shade 1.0"]
    assert warning.startswith("warning: cable moves from 1.0 to 2.0")
    assert resolve(command).err == ""
    advice = warning.split("`")[1]
    assert "requires cable>=2" in resolve(f"{command} {advice}", code=1).err


@pytest.mark.parametrize("names", ["desk plug lamp", "bulb desk plug lamp"])
def test_no_pin_is_downgraded_to_keep_another(resolve: Resolve, names: str) -> None:
    resolve.index.add(
        "desk",
        wheel("desk", "0.1"),
        wheel("desk", "1.0", requires=["cable<2"]),
        wheel("desk", "2.0", requires=["bulb>=2"]),
    )
    resolve("desk==1.0 lamp -o lock.txt")
    advice = resolve(f"{names} -o lock.txt").err.split("`")[1]
    assert resolve(f"{names} -o lock.txt {advice}").pins["desk"] == "0.1"
    assert pins_in(LOCK.read_text())["desk"] == "2.0"


@pytest.mark.parametrize("asked", ["bulb -U", "bulb -P bulb", "bulb>=2"])
def test_a_move_that_was_asked_for_is_no_warning(resolve: Resolve, asked: str) -> None:
    lines = resolve(f"{asked} -o lock.txt").err.splitlines()
    assert lines == ["Updated bulb 1.0 -> 2.0", "Removed cable 1.0", "Removed lamp 1.0"]


def test_a_setting_of_pip_comes_first(resolve: Resolve, monkeypatch: pytest.MonkeyPatch) -> None:
    resolve.index.projects["bulb"][0] = sdist("bulb", "1.0")
    monkeypatch.setenv("PIP_ONLY_BINARY", ":all:")
    assert "warning: bulb moves from 1.0" in resolve("lamp -o lock.txt").err
    assert "pip's settings apply (only-binary = :all:)" in resolve("bulb==1.0", code=1).err


def test_a_block_comes_first(resolve: Resolve) -> None:
    resolve("bulb==1.0 --why steals", command="block")
    with node(Path(os.environ["DPIP_HOME"]), "--index-url", resolve.index.url):
        assert "warning: bulb moves from 1.0" in resolve("lamp -o lock.txt").err
    assert pins_in(LOCK.read_text()) == {"bulb": "2.0", "cable": "1.0", "lamp": "1.0"}


def test_each_environment_keeps_its_own_pin(resolve: Resolve) -> None:
    text = "bulb==1.0 ; sys_platform == 'win32'\nbulb==2.0 ; sys_platform != 'win32'\n"
    LOCK.write_text(text)
    assert resolve("shade --universal --no-annotate -o lock.txt").err.startswith("Added shade 1.0")
    assert LOCK.read_text().startswith(text)
    assert resolve("shade --universal --no-annotate -o lock.txt").err == ""


@pytest.mark.parametrize("line", ["--no-binary desk", "--trusted-host a.example", "--pre"])
def test_a_lost_line_is_named_and_the_advice_keeps_it(resolve: Resolve, line: str) -> None:
    LOCK.write_text(f"{line}\nbulb==1.0\n")
    Path("r.in").write_text(f"{line}\nbulb")
    assert resolve("r.in -o lock.txt").err == ""
    assert LOCK.read_text().startswith(f"{line}\n")
    assert (
        f"loses the line `{line}`; to keep it, add it to an" in resolve("bulb -U -o lock.txt").err
    )


@pytest.mark.parametrize(
    ("line", "loss"),
    [
        ("bulb==1.0 ; os_name != 'java'", "its markers"),
        ("desk>=1", "its line for desk"),
    ],
)
def test_other_losses_are_named(resolve: Resolve, line: str, loss: str) -> None:
    LOCK.write_text(line)
    assert f"warning: lock.txt loses {loss};" in resolve("bulb -o lock.txt").err


@pytest.mark.parametrize(
    "line",
    [
        "--index-url https://me:s3cret@a.example/simple",
        "--extra-index-url https://a.example/simple",
        "--find-links wheels",
    ],
)
@pytest.mark.parametrize("more", ["", "--upgrade", "--emit-index-url"])
def test_a_line_with_an_index_is_dropped_only_on_request(
    resolve: Resolve, line: str, more: str
) -> None:
    LOCK.write_text(text := f"{line}\nbulb==1.0\n")
    said = resolve(f"bulb -o lock.txt {more}", code=2).err
    assert f"would lose the line `{line.replace('me:s3cret@', '')}`" in said
    assert LOCK.read_text() == text
    if more != "--emit-index-url":
        assert resolve.index.count("/simple/bulb/") == 0
    resolve(f"bulb -o lock.txt {said.split()[-1]}")
    assert LOCK.read_text().startswith("bulb==")


def test_another_spelling_of_an_index_is_no_loss(resolve: Resolve) -> None:
    LOCK.write_text(f"-i {resolve.index.url.rstrip('/')}\nbulb==1.0\n")
    Path("r.in").write_text(f"-i {resolve.index.url}\nbulb")
    resolve("r.in -o lock.txt")
    assert LOCK.read_text().startswith(f"--index-url {resolve.index.url}\n")


@pytest.mark.skipif(os.name == "nt", reason="Windows has paths for other hosts")
@pytest.mark.parametrize("argument", ["--find-links {url} bulb", "'bulb @ {url}/{wheel}'"])
def test_a_file_url_with_another_host_is_not_read_here(resolve: Resolve, argument: str) -> None:
    bulb = wheel("bulb", "1.0")
    Path(bulb.filename).write_bytes(bulb.content)
    command = "--no-index -f . " + argument.format(
        url=f"file://HOST{Path.cwd()}", wheel=bulb.filename
    )
    assert "names the host 'server'" in resolve(command.replace("HOST", "server"), code=2).err
    assert resolve(command.replace("HOST", "localhost")).out.startswith("bulb")


@pytest.mark.parametrize("option", ["--index-url", "--extra-index-url", "--find-links"])
def test_a_place_that_pip_would_lack_is_named(resolve: Resolve, option: str) -> None:
    with FixtureIndex() as company:
        company.add("desk", wheel("desk", "1.0"))
        resolve.add_to_folder("wheels", wheel("desk", "1.0"))
        place, emit = company.url, "emit-index-url"
        if option == "--find-links":
            place, emit = "wheels", "emit-find-links"
        command = f"desk {option} {place}"
        assert (
            f"name {place}, so pip may look for desk elsewhere; add --{emit}"
            in resolve(command).err
        )
        out, err = resolve(f"{command} --{emit}")
        assert f"{option} {place}\n" in out
        assert err == resolve(f"{command} --no-{emit}").err == ""


def test_an_index_that_replaces_that_of_a_file_is_written_only_on_request(resolve: Resolve) -> None:
    Path("r.in").write_text("--index-url https://a.example/simple\ndesk")
    with FixtureIndex() as company:
        company.add("desk", wheel("desk", "1.0"))
        out, err = resolve(f"-r r.in -i {company.url} --no-annotate")
    assert out == "desk==1.0\n"
    assert f"does not name {company.url}" in err


def test_an_included_file_is_found_as_by_pip_behind_a_link(resolve: Resolve) -> None:
    Path("shared/reqs").mkdir(parents=True)
    Path("reqs").symlink_to("shared/reqs")
    Path("reqs/dev.txt").write_text("-c ../lock.txt\nbulb")
    Path("shared/lock.txt").write_text("bulb==2.0")
    assert resolve("-r reqs/dev.txt").pins == {"bulb": "1.0"}


def test_no_warning_for_a_place_that_pip_has_or_no_pin_needs(resolve: Resolve) -> None:
    resolve.add_to_folder("wheels", wheel("desk", "1.0"))
    assert resolve(f"bulb -f wheels -i {resolve.index.url}") == ("bulb==2.0\n", "")


def test_two_builds_with_one_file_name_both_get_their_hash(resolve: Resolve) -> None:
    own = wheel("bulb", "2.0", size=1)
    resolve.add_to_folder("wheels", own)
    out = resolve("bulb -f wheels --generate-hashes").out
    assert set(re.findall(r"sha256:(\w+)", out)) == {own.sha256, wheel("bulb", "2.0").sha256}
    [package] = tomllib.loads(resolve("bulb -f wheels --format pylock").out)["packages"]
    assert len(package["wheels"]) == 1


@pytest.mark.parametrize("names", ["shade bulb", "bulb shade", "shade --universal"])
def test_the_pins_that_hold_back_an_upgrade_are_named(resolve: Resolve, names: str) -> None:
    LOCK.write_text("bulb==1.0\nshade==1.0\n")
    command = f"{names} -o lock.txt -P shade"
    assert resolve(f"{command} bulb<2").err == ""
    warning = "warning: other pins hold shade at 1.0; for 2.0, add `-P bulb`\n"
    assert resolve(command).err == warning
    assert "warning" not in resolve(f"{command} -P bulb").err
    assert pins_in(LOCK.read_text())["shade"] == "2.0"


@pytest.mark.parametrize("as_input", ["lock.txt", "-r lock.txt"])
def test_a_lock_is_updated_in_place(resolve: Resolve, as_input: str) -> None:
    LOCK.write_text("bulb==1.0\n")
    resolve(f"{as_input} --generate-hashes -o lock.txt")
    assert "--hash=sha256:" in LOCK.read_text()


def test_a_lock_that_is_pips_constraint_can_be_upgraded(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_CONSTRAINT", str(LOCK.absolute()))
    assert "Updated bulb 1.0 -> 2.0" in resolve("lamp -U -o lock.txt").err
    LOCK.write_text("bulb<2")
    assert "is an input" in resolve("lamp -U -o lock.txt", code=2).err


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ("-e .[dev]", "lock.txt -o lock.txt"),
        ("bulb==1.0\ncable==1.0", "bulb -c lock.txt -o lock.txt"),
        ("bulb==1.0 ; os_name == 'java'\nbulb==2.0 ; os_name != 'java'", "lock.txt -o lock.txt"),
        (f"bulb==1.0\ngit+https://a.example/b@{'0' * 40} ; os_name == 'x'", "lock.txt -o lock.txt"),
        ("bulb==1.0", "lamp --override lock.txt -o lock.txt"),
        ("bulb>=1", "setup.py -o lock.txt"),
        ("bulb>=1", "lock.txt -o swapped.in"),
        ('version = 1\n[[package]]\nname = "bulb"', "lamp -o uv.lock"),
        ("", "lamp -o __init__.py"),
    ],
)
def test_a_file_written_by_hand_stays(resolve: Resolve, text: str, command: str) -> None:
    Path("setup.py").write_text("setup(install_requires=list(open('lock.txt')))")
    output = Path(command.rpartition(" ")[2])
    output.write_text(text)
    assert "is an input" in resolve(command, code=2).err
    assert output.read_text() == text


@pytest.mark.parametrize("name", ["pins.py", "uv.lock"])
def test_an_earlier_result_is_replaced_despite_its_name(resolve: Resolve, name: str) -> None:
    resolve(f"bulb -o {name}")
    assert "Added lamp" in resolve(f"lamp -o {name}").err


def test_flags_that_choose_files_are_written_on_request(resolve: Resolve) -> None:
    resolve.add_to_folder("wheels", wheel("desk", "1.0"))
    command = "desk --no-index -f wheels --pre --prefer-binary -o lock.txt"
    resolve(f"{command} --emit-find-links --emit-build-options")
    assert LOCK.read_text().startswith("--no-index\n--find-links wheels\n--pre\n--prefer-binary\n")
    err = resolve(f"{command} --no-emit-build-options", code=2).err
    assert "together with --emit-find-links" in err
    assert "--pre" not in resolve(f"{command} --emit-find-links --no-emit-build-options").err


def test_the_indexes_of_the_command_are_written_without_pips(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    with FixtureIndex() as company:
        company.add("desk", wheel("desk", "1.0"))
        extra = f"--extra-index-url {company.url}"
        assert resolve(f"desk {extra} --emit-index-url") == (f"{extra}\n\ndesk==1.0\n", "")
        monkeypatch.setenv("PIP_EXTRA_INDEX_URL", company.url)
        command = f"desk -i {resolve.index.url} --emit-index-url"
        out, err = resolve(command)
        assert company.url not in out
        assert f"add `{extra}`" in err
        assert resolve(f"{command} {extra}").err == ""


HEADER = "# © Acme\n\n#\n# This file is made by:\n#\n#    pip-compile requirements.in\n#\n"


@pytest.mark.parametrize("options", ["", "--upgrade", "--exclude cable", "--exclude cable -U"])
def test_the_header_is_kept(resolve: Resolve, options: str) -> None:
    LOCK.write_text(f"{HEADER}bulb==1.0\n# Not at the top\nlamp==1.0\n", "utf-8")
    command = f"lamp -o lock.txt --no-cache {options}"
    resolve(command)
    kept = LOCK.read_text("utf-8")
    resolve(command)
    assert LOCK.read_text("utf-8") == kept
    resolve(f"{command} --no-header")
    assert kept == HEADER + LOCK.read_text("utf-8")
    resolve("lamp -o lock.txt")
    assert LOCK.read_text("utf-8").startswith("bulb==")


def test_the_header_of_a_pylock_is_kept(resolve: Resolve) -> None:
    path = Path("pylock.toml")
    resolve("lamp -o pylock.toml")
    path.write_text(text := HEADER + path.read_text("utf-8"), "utf-8")
    resolve("lamp -o pylock.toml")
    assert path.read_text("utf-8") == text


def test_a_header_is_written_in_utf_8(resolve: Resolve) -> None:
    LOCK.write_text("# coding: cp1252\n# © Acme\nbulb==1.0\n", "cp1252")
    resolve("bulb -o lock.txt")
    assert LOCK.read_text("utf-8") == "# © Acme\nbulb==1.0\n"


def test_a_cached_result_does_not_bring_back_a_header(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    LOCK.write_text("# Acme\n")
    resolve("bulb -o lock.txt")
    assert LOCK.read_text() == "# Acme\nbulb==2.0\n"
    LOCK.unlink()
    resolve("bulb -o lock.txt")
    assert LOCK.read_text() == "bulb==2.0\n"


@pytest.mark.parametrize(
    "arguments", ["bulb===2.0", "'bulb>1,===2.0' --universal", "bulb -c exact.txt", "desk"]
)
def test_a_pin_that_admits_no_local_version_stays_so(resolve: Resolve, arguments: str) -> None:
    resolve.index.add("bulb", wheel("bulb", "2.0+cpu"))
    resolve.index.add("desk", wheel("desk", "1.0", requires=["bulb===2.0"]))
    Path("exact.txt").write_text("bulb===2.0\n")
    resolve(f"{arguments} -o new.txt")
    assert Path("new.txt").read_text().startswith("bulb===2.0\n")
    resolve("bulb -o new.txt")
    assert Path("new.txt").read_text() == "bulb===2.0\n"
    resolve("bulb -o new.txt --upgrade")
    assert Path("new.txt").read_text() == "bulb==2.0+cpu\n"


def test_a_declaration_of_an_encoding_does_not_move_up_to_where_it_counts(resolve: Resolve) -> None:
    LOCK.write_text("# Excluded: desk\n# Acme\n# coding: utf-7\nbulb==1.0\n")
    resolve("bulb -o lock.txt")
    assert LOCK.read_text() == "# Acme\nbulb==1.0\n"
