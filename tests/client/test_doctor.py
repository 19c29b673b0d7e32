from __future__ import annotations

import pytest

from dpip.base.http.pip_config import PipSettings
from dpip.client.doctor import Finding, find_bypasses

NODE = "http://127.0.0.1:4747"


def found(
    pip: dict[str, dict[str, str]] | None = None,
    environ: dict[str, str] | None = None,
    lines: list[str] | None = None,
) -> list[Finding]:
    return find_bypasses(PipSettings(pip or {}), environ or {}, {"r.txt": lines or []}, NODE)


@pytest.mark.parametrize(
    ("section", "key", "bypasses"),
    [
        ("global", "find-links", True),
        (":env:", "find-links", True),
        ("install", "no-index", True),
        (":env:", "no-index", True),
        ("global", "index-url", False),
        ("global", "extra-index-url", False),
    ],
)
def test_pip_settings(section: str, key: str, bypasses: bool) -> None:
    (finding,) = found({section: {key: "value"}})
    assert finding.bypasses is bypasses


def test_harmless_settings_are_not_reported() -> None:
    assert found({"global": {"timeout": "5", "index-url": f"{NODE}/simple/"}}) == []


def test_the_node_with_a_login_against_netrc_is_no_other_index() -> None:
    settings = PipSettings({"global": {"index-url": NODE.replace("://", "://a:b@") + "/simple/"}})
    assert find_bypasses(settings, {}, {}, NODE, upstream="http://a.invalid/simple/") == []


def test_a_variable_may_name_the_nodes_upstream() -> None:
    upstream = "http://a.invalid/simple/"
    other = "http://b.invalid/simple"
    for url, bypasses in ((upstream, []), (f"{NODE}/simple/", []), (other, [True, True])):
        settings = PipSettings({":env:": {"index-url": url}})
        findings = find_bypasses(settings, {"UV_DEFAULT_INDEX": url}, {}, NODE, upstream=upstream)
        assert [finding.bypasses for finding in findings if finding.bypasses] == bypasses


def test_bypasses_are_listed_first() -> None:
    settings = {"global": {"index-url": "http://a.invalid", "find-links": "/wheels"}}
    assert [finding.bypasses for finding in found(settings)] == [True, False]


@pytest.mark.parametrize(
    "line",
    [
        "--index-url https://other.invalid/simple",
        "-i https://other.invalid/simple",
        "--extra-index-url=https://other.invalid/simple",
        "-f ./wheels",
        "--no-index",
        "thing @ https://other.invalid/thing.whl",
        "thing[extra]@https://other.invalid/thing.whl",
        "git+https://other.invalid/thing.git",
    ],
)
def test_requirements_lines_that_bypass_the_node(line: str) -> None:
    (finding,) = found(lines=["flask", line])
    assert (finding.where, finding.bypasses) == ("r.txt:2", True)


@pytest.mark.parametrize("line", ["flask>=2", "# --index-url x", "", "-r other.txt", "-e ."])
def test_requirements_lines_that_use_the_node(line: str) -> None:
    assert found(lines=[line]) == []


def test_credentials_are_never_shown() -> None:
    secret = "https://user:s3cret@other.invalid/simple"
    findings = found(
        {"global": {"index-url": secret, "extra-index-url": f"{secret} {secret}"}},
        {"UV_INDEX": secret},
        [f"--index-url {secret}", f"--extra-index-url={secret}", f"-f {secret}"],
    )
    assert len(findings) == 6
    assert "s3cret" not in repr(findings)
    assert "other.invalid" in repr(findings)
