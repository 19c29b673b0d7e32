"""Valid inputs with as many keys as possible, beyond those of `hostile_values/samples.py`."""

from __future__ import annotations

VALUES = (
    "1", "1.5", "3.12", "true", "500MB", "7 days", "P7D", "2026-01-02T03:04:05Z", "lamp=2026-01-02",
    "lamp[red]>=1.0", "https://me:secret@index.invalid:8443/simple/", "10.0.0.0/8", "host:7000",
    "[::1]:7000", "a,b", "s3://bucket/folder", "postgresql://me@db.invalid/dpip?sslmode=require",
    "/ipns/index.invalid", "~/folder", "key=value",
)  # fmt: skip
SUBJECTS = ("lamp==1.0", "lamp>=1,<2", "sha256:" + "a" * 64, "lamp-1.0-py3-none-any.whl")
COMMAND_LINES = (
    "env A=1 python -m pip install -qUr a.txt --pre lamp",
    "uv run --project app --with=lamp job.py -- x",
    """pipx install --pip-args '-i "$(cat url)"' lamp >log && uv export -o a.txt""",
)
INVITATIONS = (f"https://{'a' * 64}:dpip-{'b' * 43}@team.invalid:8443/dpip",)
PATHS = (
    "/search?q=warm&page=2",
    "/project/warm/2.0/",
    "/pypi/warm/2.0/json",
    "/simple/warm/?format=application/vnd.pypi.simple.v1+json",
    "/ipfs/bafkqaaa/folder/file?format=car&dag-scope=entity&entity-bytes=0:10&filename=a",
    "/ipns/index.invalid/simple/",
    "/routing/v1/ipns/k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8",
    "/files/url-" + "0" * 64 + "/warm-2.0.tar.gz?edition=1",
)
JSON_LIST = '{"meta": {"api-version": "1.1"}, "projects": [{"name": "lamp", "_last-serial": 7}]}'
HTML_LIST = '<meta name="pypi:repository-version" content="1.1"><a href="/simple/lamp/">lamp</a>'

SETTINGS = """
port = 7000
host = "127.0.0.1"
offline = false
index_url = "https://index.invalid/simple/"
public_hosts = ["files.invalid"]
cooldown = "7 days"
max_file_size = "1GB"
log_level = "info"
"""
PIP_CONF = """
[global]
index-url = https://me:secret@index.invalid/simple/
proxy = http://me:secret@proxy.invalid:3128
cert = ~/ca.pem
trusted-host = index.invalid:8443
[install]
extra-index-url = https://other.invalid/simple/
only-binary = :all:
"""
MIRROR = """
allow = ["lamp", "desk-*"]
versions = {lamp = ">=1,<2"}
latest = 3
platforms = ["linux", "manylinux*_x86_64"]
pythons = ["3.12"]
max-size = "100MB"
"""

PROJECT = """
[project]
name = "app"
version = "1.0"
requires-python = ">=3.9,<4"
dependencies = ["lamp[red]>=1; os_name != 'none'", "oil"]
optional-dependencies = {more = ["wick", "app[less]"], less = []}
"""
UV_SETTINGS = """
index-url = "https://index.invalid/simple/"
extra-index-url = ["https://other.invalid/simple/"]
find-links = ["wheels"]
index = [{name = "shop", url = "https://shop.invalid/simple/", explicit = true, format = "simple"}]
index-strategy = "first-index"
prerelease = "allow"
resolution = "lowest"
exclude-newer = "2026-01-02"
exclude-newer-package = {lamp = "7 days"}
no-binary-package = ["oil"]
no-build = false
config-settings = {key = "value"}
allow-insecure-host = ["index.invalid"]
cache-dir = "cache"
pip = {index-url = "https://pip.invalid/", only-binary = ["lamp"], python-version = "3.12"}
"""
UV = f"""{PROJECT}
[build-system]
requires = ["setuptools>=61"]
build-backend = "setuptools.build_meta"
backend-path = ["."]
[dependency-groups]
dev = ["bulb", {{include-group = "docs"}}]
docs = ["shade"]
[tool.uv]{UV_SETTINGS}
managed = true
dev-dependencies = ["switch"]
default-groups = ["dev"]
constraint-dependencies = ["lamp<9"]
override-dependencies = ["oil==1"]
exclude-dependencies = ["fuse"]
build-constraint-dependencies = ["setuptools<99"]
extra-build-dependencies = {{lamp = ["cython"]}}
environments = ["sys_platform == 'linux'"]
required-environments = ["sys_platform == 'linux'"]
conflicts = [[{{extra = "more"}}, {{group = "docs"}}]]
dependency-groups = {{docs = {{requires-python = ">=3.12"}}}}
workspace = {{members = ["packages/*"], exclude = ["packages/old"]}}
[tool.uv.sources]
lamp = [{{index = "shop", marker = "os_name == 'nt'", extra = "more"}}]
oil = {{git = "https://git.invalid/oil", rev = "v1", subdirectory = "lib"}}
wick = {{path = "wick", editable = true}}
"""
POETRY = """
[tool.poetry]
name = "app"
version = "1.0"
source = [{name = "shop", url = "https://shop.invalid/simple/", priority = "primary"}]
extras = {more = ["oil"]}
[tool.poetry.dependencies]
python = "^3.9"
lamp = {version = "^1.0", source = "shop", python = "~3.12", platform = "linux", extras = ["red"]}
oil = [{git = "https://git.invalid/oil", branch = "main", markers = "os_name == 'nt'"}]
wick = {path = "wick", develop = true}
[tool.poetry.group.dev]
optional = true
dependencies = {bulb = "*"}
"""
PDM = f"""{PROJECT}
[tool.pdm]
source = [{{name = "shop", url = "https://shop.invalid/", include_packages = ["lamp*"]}}]
dev-dependencies = {{test = ["bulb", "-e wick @ file:///$${{PROJECT_ROOT}}/wick"]}}
[tool.pdm.resolution]
respect-source-order = true
exclude-newer = "2026-01-02"
exclude-newer-override = {{lamp = "7d"}}
overrides = {{oil = "1.0"}}
"""
DYNAMIC = """
[project]
name = "app"
dynamic = ["version", "dependencies", "optional-dependencies"]
[tool.setuptools.dynamic]
dependencies = {file = ["needs.in"]}
optional-dependencies = {more = {file = "needs.in"}}
"""
PIPFILE = """
source = [{name = "shop", url = "https://shop.invalid/simple/", verify_ssl = true}]
packages = {lamp = "*", oil = {version = "==1.0", index = "shop"}}
requires = {python_version = "3.12"}
"""
SETUP_CFG = """
[metadata]
name = app
version = 1.0
[options]
python_requires = >=3.9
install_requires =
    lamp>=1; os_name != 'none'
[options.extras_require]
more = file: needs.in
"""
SCRIPT = """# /// script
# requires-python = ">=3.9"
# dependencies = ["lamp>=1"]
# tool = {uv = {exclude-newer = "2026-01-02", sources = {lamp = {path = "lamp"}}}}
# ///
"""
REQUIREMENTS = """# -*- coding: utf-8 -*-
-i https://me:$${TOKEN}@index.invalid/simple/
--extra-index-url=https://other.invalid/simple/ --trusted-host other.invalid:8443
-f ./wheels
--only-binary :all: --pre
-r needs.in
-c needs.in
-e git+https://git.invalid/oil@v1#egg=oil[red]
./wheels/lamp-1.0-py3-none-any.whl ; os_name == "nt"
wick==1.0 --config-settings key=value
"""
CONDA = """
name: app
dependencies:
  - python=3.12
  - pip:
      - lamp==1.0
      - -r needs.in
"""
NEEDS = {"needs.in": "shade"}
LOCKED = {"Pipfile.lock": '{"_meta": {"hash": {"sha256": "0"}}, "default": {}}'}
PROJECTS: dict[str, tuple[str, str, dict[str, str]]] = {
    "uv project": ("pyproject.toml", UV, {}),
    "uv.toml": ("uv.toml", UV_SETTINGS, {"pyproject.toml": PROJECT}),
    "poetry project": ("pyproject.toml", POETRY, {}),
    "pdm project": ("pyproject.toml", PDM, {}),
    "setuptools project": ("pyproject.toml", DYNAMIC, NEEDS),
    "Pipfile": ("Pipfile", PIPFILE, LOCKED),
    "setup.cfg": ("setup.cfg", SETUP_CFG, NEEDS),
    "script": ("tool.py", SCRIPT, {}),
    "options of requirements": ("requirements.txt", REQUIREMENTS, NEEDS),
    "conda": ("environment.yml", CONDA, NEEDS),
}
"""The name of a file, its text, and the other files of its project."""
