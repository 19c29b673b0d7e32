"""A company and a stranger on PyPI both have a project called acme."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.features.resolve.resolving import Resolve
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import wheel

from dpip.base.pip.indexes import public_index_url

pytestmark = pytest.mark.process


@pytest.fixture
def public(
    resolve: Resolve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[PublicIndex]:
    """PyPI. The company's index is `resolve.index`."""
    resolve.index.add("acme", wheel("acme", "2.0", requires=["lamp"]))
    with PublicIndex(folder=tmp_path) as index:
        index.add("acme", wheel("acme", "0.0.1"))
        index.add("lamp", wheel("lamp", "1.0"))
        for name, value in {**index.variables, "NO_PROXY": "127.0.0.1"}.items():
            monkeypatch.setenv(name, value)
        yield index


@pytest.mark.parametrize("is_pypi_extra", [True, False])
@pytest.mark.parametrize("place", ["pip.conf", "variables", "requirements", "options"])
def test_pypi_is_the_last_of_pips_indexes(
    resolve: Resolve,
    public: PublicIndex,
    monkeypatch: pytest.MonkeyPatch,
    *,
    place: str,
    is_pypi_extra: bool,
) -> None:
    main, extra = resolve.index.url, public_index_url()
    if not is_pypi_extra:
        main, extra = extra, main
    options = f"--index-url {main}\n--extra-index-url {extra}\n"
    Path("requirements.in").write_text(f"{options if place == 'requirements' else ''}acme")
    monkeypatch.delenv("PIP_INDEX_URL")
    if place == "pip.conf":
        Path(place).write_text(f"[global]\nindex-url = {main}\nextra-index-url = {extra}\n")
        monkeypatch.setenv("PIP_CONFIG_FILE", str(Path(place).absolute()))
    elif place == "variables":
        monkeypatch.setenv("PIP_INDEX_URL", main)
        monkeypatch.setenv("PIP_EXTRA_INDEX_URL", extra)
    printed = resolve(
        f"-r requirements.in --emit-index-url {options if place == 'options' else ''}"
    )
    assert printed.pins == {"acme": "2.0", "lamp": "1.0"}
    assert f"--index-url {main}" in printed.out
    assert public.count("/simple/acme") == 0


@pytest.mark.usefixtures("public")
def test_the_indexes_of_uv_keep_their_order(resolve: Resolve) -> None:
    pypi, company = public_index_url(), resolve.index.url
    assert resolve(f"acme --index {pypi} --default-index {company}").pins == {"acme": "0.0.1"}
    Path("pyproject.toml").write_text(
        "[project]\nname = 'app'\nversion = '1'\ndependencies = ['acme']\n"
        f"[tool.uv]\nindex = [{{url = '{pypi}'}}, {{url = '{company}', default = true}}]"
    )
    assert resolve("-r pyproject.toml").pins == {"acme": "0.0.1"}


@pytest.mark.parametrize("host", ["pypi.python.org", "pypi.io", "test.{pypi}", "{pypi}."])
def test_pypi_is_last_under_its_other_names(
    resolve: Resolve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    resolve.index.add("acme", wheel("acme", "2.0"))
    host = host.format(pypi=urlsplit(public_index_url()).hostname)
    with PublicIndex(folder=tmp_path, hosts=(host.rstrip("."),)) as other:
        other.add("acme", wheel("acme", "0.0.1"))
        for name, value in {**other.variables, "NO_PROXY": "127.0.0.1"}.items():
            monkeypatch.setenv(name, value)
        assert resolve(f"acme --extra-index-url https://{host}/simple/").pins == {"acme": "2.0"}
