"""No private name goes to PyPI, or to what stands in for it."""

import pytest

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.pip.indexes import public_index_url

MIRROR, PRIVATE = "https://mirror.example/simple/", "https://acme.example/simple/"


@pytest.mark.parametrize("is_private", [True, False])
def test_the_mirror_of_pipenv_replaces_only_pypi(tmp_path, is_private):
    url = PRIVATE if is_private else public_index_url()
    (tmp_path / "Pipfile").write_text(f"[[source]]\nname = 'first'\nurl = '{url}'\n")
    project = projects.read(tmp_path / "Pipfile", environ={"PIPENV_PYPI_MIRROR": MIRROR})
    assert project.indexes.default == (PRIVATE if is_private else MIRROR)


def test_a_source_of_poetry_without_a_url_is_not_pypi(tmp_path):
    source = f"[[tool.poetry.source]]\nname = 'acme'\nuri = '{PRIVATE}'\n"
    (tmp_path / "pyproject.toml").write_text(source)
    with pytest.raises(UsageError, match="'acme' has no url"):
        _ = projects.read(tmp_path / "pyproject.toml").indexes
