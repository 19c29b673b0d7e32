"""Requirements of public projects, read from clones of their repositories on GitHub.

Only lists of requirements are read. Lines with options, paths or URLs are left out.
"""

from __future__ import annotations

import os
import posixpath
import re
import subprocess
import tomllib
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class PublicProject(NamedTuple):
    repository: str
    path: str = "pyproject.toml"
    extras: tuple[str, ...] = ()
    """Extras or dependency groups of a pyproject.toml."""
    constraints: PublicProject | None = None
    python: str = "3.12"


APPLICATIONS = {
    "web-service": "fastapi[standard] sqlalchemy boto3 pandas pytest",
    "celery-service": "fastapi[standard] sqlalchemy alembic psycopg[binary] celery redis boto3",
    "jupyter": "jupyterlab scikit-learn pandas",
    "wagtail": "wagtail",
    "mkdocs-material": "mkdocs-material",
    "httpie": "httpie",
}
"""Requirements that need no clone, and no compiler."""
FOR_LOCKS = {
    "apache-airflow": "apache-airflow==2.10.5",
    "fastapi": "fastapi[standard]",
    "source-archives": "docopt wget sgmllib3k crcmod",
}
"""Further requirements, for `situations.py`."""
PLAIN = "requirements.txt"
_OPENSTACK = PublicProject("openstack/requirements", "upper-constraints.txt")
_AIRFLOW = "DannySalcedopol/Pipeline-ETL-Corporacion-Favorita"
_GX = "great-expectations/great_expectations"
_GX_CONTRIB = "contrib/{}_expectations/requirements.txt"
PROJECTS = {
    "airflow": PublicProject(_AIRFLOW, PLAIN, (), PublicProject(_AIRFLOW, "constraints-3.12.txt")),
    "ansible-lint": PublicProject("ansible/ansible-lint"),
    "awx": PublicProject("ansible/awx", "requirements/requirements.in"),
    "awx-dev": PublicProject("ansible/awx", "requirements/requirements_dev.txt"),
    "awx-pinned": PublicProject("ansible/awx", "requirements/requirements.txt"),
    "bakerydemo": PublicProject("wagtail/bakerydemo", "requirements/base.txt"),
    "chat-langchain": PublicProject("langchain-ai/chat-langchain"),
    "fastapi-template": PublicProject(
        "fastapi/full-stack-fastapi-template", "backend/pyproject.toml", ("dev",)
    ),
    "fastchat": PublicProject("lm-sys/FastChat", extras=("model_worker", "webui")),
    "feedhq": PublicProject("feedhq/feedhq", PLAIN),
    "gx": PublicProject(_GX, PLAIN),
    "gx-bigquery": PublicProject(_GX, "reqs/requirements-dev-bigquery.txt"),
    "gx-docs": PublicProject(_GX, "docs/sphinx_api_docs_source/requirements-dev-api-docs.txt"),
    "gx-geospatial": PublicProject(_GX, _GX_CONTRIB.format("great_expectations_geospatial")),
    "gx-profiler": PublicProject(_GX, _GX_CONTRIB.format("capitalone_dataprofiler")),
    "gx-types": PublicProject(_GX, _GX_CONTRIB.format("great_expectations_semantic_types")),
    "handson-ml3": PublicProject("ageron/handson-ml3", PLAIN),
    "healthchecks": PublicProject("healthchecks/healthchecks", PLAIN),
    "home-assistant": PublicProject("home-assistant/core", PLAIN, python="3.14"),
    "horizon": PublicProject("openstack/horizon", PLAIN, constraints=_OPENSTACK),
    **{
        f"lightning-{part}": PublicProject(
            "Lightning-AI/pytorch-lightning", f"requirements/pytorch/{part}.txt"
        )
        for part in ("base", "examples", "extra", "test")
    },
    "llama-factory": PublicProject("hiyouga/LLaMA-Factory"),
    "mitmproxy": PublicProject("mitmproxy/mitmproxy", extras=("dev",)),
    "nanochat": PublicProject("karpathy/nanochat"),
    "netbox": PublicProject("netbox-community/netbox", "base_requirements.txt"),
    "netbox-pinned": PublicProject("netbox-community/netbox", PLAIN),
    "notebook": PublicProject("jupyter/notebook", extras=("test", "docs")),
    "nova": PublicProject("openstack/nova", PLAIN, constraints=_OPENSTACK),
    "poetry": PublicProject("python-poetry/poetry"),
    "repo2docker": PublicProject("jupyterhub/repo2docker", "dev-requirements.txt"),
    "rqalpha": PublicProject("lincolnzhen711/rqalpha", PLAIN),
    "rqalpha-py2": PublicProject("lincolnzhen711/rqalpha", "requirements-py2.txt"),
    "supervisor": PublicProject("home-assistant/supervisor", PLAIN),
    "theharvester": PublicProject("laramies/theHarvester"),
    **{
        f"warehouse-{part}": PublicProject("pypi/warehouse", f"requirements/{part}.in")
        for part in ("lint", "main", "tests")
    },
}


def write_requirements(project: PublicProject, clones: Path, target: Path) -> None:
    """Write a requirements file. Raises SubprocessError if the project cannot be read."""
    lines = list(_requirements(project, clones))
    if project.constraints is not None:
        constraints = target.with_suffix(".constraints")
        write_requirements(project.constraints, clones, constraints)
        lines.append(f"-c {constraints}")
    target.write_text("\n".join(lines))


def _requirements(project: PublicProject, clones: Path) -> Iterator[str]:
    text = _read(project, clones)
    lines = text.splitlines()
    if project.path.endswith(".toml"):
        tables = tomllib.loads(text)
        optional = tables["project"].get("optional-dependencies", {})
        optional |= tables.get("dependency-groups", {})
        lines = tables["project"]["dependencies"]
        lines += [line for extra in project.extras for line in optional[extra]]
    for line in (str(line).partition("#")[0].strip() for line in lines):
        if included := re.fullmatch(r"(?:-r|--requirement)\s+(\S+)", line):
            path = posixpath.normpath(f"{project.path}/../{included[1]}")
            yield from _requirements(project._replace(path=path), clones)
        elif line[:1].isalnum() and "://" not in line:
            yield line


def _read(project: PublicProject, clones: Path) -> str:
    clone = clones / project.repository.replace("/", "+")
    if not clone.exists():
        url = f"https://github.com/{project.repository}"
        _git("clone", "--bare", "--depth=1", "--filter=blob:none", url, clone)
    return _git("-C", clone, "show", f"HEAD:{project.path}")


def _git(*argv: str | Path) -> str:
    environ = os.environ | {"GIT_TERMINAL_PROMPT": "0"}
    return subprocess.run(
        ["git", *argv], env=environ, capture_output=True, text=True, check=True, timeout=60
    ).stdout
