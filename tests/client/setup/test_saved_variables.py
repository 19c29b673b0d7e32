"""The variables in the script with which new shells start the node."""

from __future__ import annotations

from pathlib import Path

import pytest

from dpip.base.files.config_lines import add_line
from dpip.client.setup import network, shell_files
from dpip.client.setup.service import node_variables
from dpip.client.setup.shell_check import ShellCheck, exported_in, with_network_variables
from dpip.home import Home

OFFICE = {
    "HTTPS_PROXY": "http://office.example",
    "PIP_CLIENT_CERT": str(Path("/office.pem").absolute()),
    "PIP_TRUSTED_HOST": "office.example",
}


def set_up_in_office(home: Path, environ: dict[str, str]) -> None:
    """Write the files of `dpip setup` that say how new shells start the node of a home."""
    script = shell_files.script_path("user", environ).with_name(shell_files.CHECK_NAME)
    check = ShellCheck(
        home=Home(home),
        python="python",
        module=home,
        variables=node_variables(OFFICE),
        is_member=False,
        uv_toml=home,
        files=[],
        scripts=[script],
        last_shell=home,
        seconds=1,
        port=1,
        owner=0,
        reload="",
    )
    for path, text in ((script, add_line("", *check.lines())), (Home(home).setup_record, "{}")):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


@pytest.fixture
def environ(tmp_path: Path) -> dict[str, str]:
    """The variables of a shell outside the office."""
    return {"HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path / "config")}


@pytest.mark.parametrize("folder", ["data", "o'brien"])
def test_all_network_variables_of_the_office_are_replaced(
    tmp_path: Path, environ: dict[str, str], folder: str
) -> None:
    home = tmp_path / folder
    set_up_in_office(home, environ)
    assert network.outdated_variables(home, environ) == sorted(OFFICE)
    network.save_for_new_shells(home, environ)
    assert network.outdated_variables(home, environ) == []


def test_the_script_of_another_home_is_left_alone(tmp_path: Path, environ: dict[str, str]) -> None:
    set_up_in_office(tmp_path / "data", environ)
    set_up_in_office(tmp_path / "data2", environ)
    network.save_for_new_shells(tmp_path / "data", environ)
    assert network.outdated_variables(tmp_path / "data2", environ) == sorted(OFFICE)


def test_a_value_may_have_quotes_and_several_lines() -> None:
    first = {"NO_PROXY": "a,\nit's", "HTTPS_PROXY": "http://office.example"}
    lines = with_network_variables(["export OTHER=1", "run"], first)
    assert exported_in(lines) == {**first, "OTHER": "1"}
    assert with_network_variables(lines, {}) == ["export OTHER=1", "run"]
