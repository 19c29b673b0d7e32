"""The choice between the two ways, and dpip's way through a node."""

from __future__ import annotations

import venv
from pathlib import Path

import pytest
from tests.node.nodes import dpip
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.features.install.decision import check_options
from dpip.features.install.options import LeftToPip, parse_arguments, with_settings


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
        with pytest.raises(LeftToPip, match=reason):
            check()
    else:
        check()


@pytest.mark.process
def test_both_ways_go_through_the_node_and_obey_its_rules(tmp_path: Path) -> None:
    def install(*words: str, **more: str) -> tuple[str, str]:
        venv.create(tmp_path / "venv", clear=True, symlinks=True)
        variables = {"VIRTUAL_ENV": str(tmp_path / "venv"), "PIP_INDEX_URL": index.url, **more}
        done = dpip("install", "-v", *words, DPIP_PORT="0", **variables)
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
