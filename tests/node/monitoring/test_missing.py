"""What a command is told after it has failed without a network."""

from __future__ import annotations

from dpip.node.monitoring.missing import describe_missing
from dpip.node.monitoring.refusals import PackageRequest, missing_files, missing_projects

OWN_TAG = "manylinux_2_26_x86_64"
RUG = "rug-1.0-cp312-cp312-manylinux_2_17_aarch64.manylinux2014_aarch64.whl"


def asked(path: str, error: str = "", *, is_passed_on: bool = False) -> PackageRequest:
    return PackageRequest(
        0, "", f"/upstream/host/{path}", (error, "", "") if error else None, is_passed_on
    )


def test_a_file_is_missing_unless_it_was_served_or_is_blocked() -> None:
    requests = [
        asked("desk-1.0.tar.gz"),
        asked("lamp-1.0.tar.gz", "package-blocked"),
        asked("vase-1.0.tar.gz", is_passed_on=True),
        asked(f"{RUG}.metadata", "not-stored"),
    ]
    assert missing_files(requests) == [RUG, "vase-1.0.tar.gz"]


def test_a_project_is_missing_if_no_index_had_it() -> None:
    requests = [asked(f"extra/{name}/", "upstream-unavailable") for name in ("desk", "rug", "pip")]
    assert missing_projects([*requests, asked("simple/desk/")]) == ["rug"]


def test_the_command_has_the_options_for_the_missing_wheel() -> None:
    assert describe_missing([RUG], [], OWN_TAG, has_snapshots=True) == (
        f"not available offline: {RUG}; run `dpip snapshot create --platform "
        "aarch64-unknown-linux-gnu --python 3.12 -o FILE` in this project on a connected machine"
    )
    assert "`dpip prefetch`" in describe_missing([RUG], [], OWN_TAG, has_snapshots=False)


def test_the_command_names_this_machine_if_the_file_names_none() -> None:
    for name in ("rug-1.0.tar.gz", "rug-1.0-py3-none-any.whl"):
        assert f"--platform {OWN_TAG} " in describe_missing([name], [], OWN_TAG, has_snapshots=True)


def test_the_command_names_requirements_that_are_in_no_file() -> None:
    line = describe_missing(
        [], ["rug"], OWN_TAG, has_snapshots=True, requirements=["rug>=2"], pythons={"3.9"}
    )
    assert f"`dpip snapshot create --with 'rug>=2' --platform {OWN_TAG} --python 3.9 -o" in line


def test_the_command_names_each_python_and_platform_once() -> None:
    files = [RUG, "mat-1.0-cp312-cp312-manylinux_2_28_aarch64.whl"]
    line = describe_missing(files, [], OWN_TAG, has_snapshots=True, pythons={"3.12"})
    assert "create --platform aarch64-unknown-linux-gnu --python 3.12 -o FILE" in line


def test_a_missing_python_is_called_that() -> None:
    files = ["cpython-3.13.1+20250115-aarch64-apple-darwin-install_only_stripped.tar.gz"]
    line = describe_missing(files, [], OWN_TAG, has_snapshots=True)
    assert "Python 3.13.1 itself" in line
    assert "--with-python --python 3.13.1 --platform aarch64-apple-darwin -o FILE" in line
    assert "`uv python install 3.13.1`" in describe_missing(files, [], OWN_TAG, has_snapshots=False)


def test_a_project_without_a_lock_file_is_to_be_locked_first() -> None:
    for has_snapshots in (False, True):
        line = describe_missing(
            [RUG], [], OWN_TAG, has_snapshots=has_snapshots, missing_lock="pdm.lock"
        )
        assert ", after `pdm lock`: without pdm.lock" in line
