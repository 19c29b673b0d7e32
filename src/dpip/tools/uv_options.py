"""The one table of uv's options. `OptionTable` explains the rows.

It has those of uv 0.9 to 0.14, and a test compares it with the real uv. uv takes no abbreviations,
so it does no harm that each subcommand gets the options of all others too.
https://docs.astral.sh/uv/reference/cli/
"""

from __future__ import annotations

from functools import cache

from dpip.base.option_parser import OptionTable

_WITH_VALUES = """
    abi= allow-insecure-host,trusted-host= annotation-style= attestations= author-from= batch=
    bounds= branch= build-backend= build-constraints,build-constraint,-b= bump= cache-dir= cert=
    check-url= client-cert= color= config= config-file= config-setting,config-settings,-C=
    config-setting-package= config-settings-package= constraints,constraint,-c=
    custom-compile-command= default-index= depth,-d= description= directory= env-file= exclude=
    exclude-newer= exclude-newer-package= excludes= extra= extra-index-url= find-links,-f=
    fork-strategy= format= from= generate-shell-completion= graalpy-mirror= group= ignore=
    ignore-until-fixed= implementation= index= index-strategy= index-url,-i= install-dir=
    keyring-provider= link-mode= marker= max-recursion-depth= max-rounds= metadata-directory=
    mirror= name= no-binary-package= no-build-isolation-package= no-build-package=
    no-editable-package= no-emit-package,unsafe-package= no-extra= no-group= no-install-package=
    no-sources-package= only-binary= only-emit-package= only-group= only-install-package= optional=
    out-dir= output-file,-o= output-format= output-version= overrides,override= package= password=
    path= pip-args= platform= prefix= prerelease= prerelease-package=
    preview-features,preview-feature= project= prompt= protocol= prune= publish-url= pyodide-mirror=
    pypy-mirror= python,-p= python-downloads-json-url= python-executable= python-fetch=
    python-platform= python-preference= python-version= refresh-package= reinstall-package=
    requirements,requirement,-r= resolution= resolver= rev= script= service-format= service-url=
    tag= target,-t= tls-ca-store= token= torch-backend= trusted-publishing= ty-version=
    upgrade-group= upgrade-package,-P= username,-u= variants-target= vcs= with,-w= with-editable=
    with-executables-from= with-requirements=
"""
_FLAGS = """
    active all all-arches all-extras all-groups all-packages all-platforms all-versions
    allow-empty-requirements allow-existing allow-python-downloads allow-unsafe annotate app ask,-a
    backend bare bin binary break-system-packages build build-isolation build-logs check
    check-exists ci clear compile-bytecode,compile create-gitignore default deps dev diff
    disable-pip-version-check dry-run editable,-e emit-build-options emit-find-links
    emit-index-annotation emit-index-url emit-marker-expression emit-options emit-trusted-host exact
    exclude-editable files fix force force-pep517 frozen generate-hashes global gui-script hashes
    header help,-h human,-H inexact,no-exact invert,reverse isolated lfs lib list locked
    managed-python module,-m native-tls no-active no-all-extras no-allow-empty-requirements
    no-allow-unsafe no-annotate no-attestations no-bin no-binary no-break-system-packages no-build
    no-build-isolation no-build-logs no-cache,no-cache-dir,-n no-check no-clear no-color
    no-compile-bytecode,no-compile no-config no-create-gitignore no-dedupe no-default-groups no-deps
    no-description no-dev no-editable no-emit-build-options no-emit-find-links
    no-emit-index-annotation no-emit-index-url no-emit-local no-emit-marker-expression
    no-emit-options no-emit-project no-emit-trusted-host no-emit-workspace no-env-file no-frozen
    no-generate-hashes no-hashes no-header no-index no-install-local no-install-project
    no-install-workspace no-installer-metadata no-locked no-managed-python no-native-tls no-offline
    no-outdated no-package no-pager no-pin-python no-pip no-preview no-progress no-project
    no-python-downloads no-readme no-refresh no-registry no-reinstall no-relocatable
    no-require-build-hashes no-require-hashes no-resolved no-reuse-hashes no-seed no-setuptools
    no-sources no-strict no-strip-extras no-strip-markers no-sync no-system no-system-certs
    no-universal no-upgrade no-verify-hashes no-wheel no-workspace offline only-dev only-downloads
    only-emit-local only-emit-project only-emit-workspace only-install-local only-install-project
    only-install-workspace only-installed outdated paths pin-python pre preview quiet,-q
    raw,raw-sources refresh registry reinstall,force-reinstall relocatable require-build-hashes
    require-hashes resolve-links resolved reuse-hashes rm scripts sdist seed short show-command
    show-extras show-paths show-python show-resolution show-settings show-sizes show-urls
    show-version show-version-specifiers show-with skip-dependency-check skip-existing strict
    strip-extras strip-markers sync system system-certs system-site-packages universal upgrade,-U
    user verbose,-v verify-hashes version,-V virtual wheel workspace yes,-y
"""
_OF_PYTHONS = "force,-f install-dir,-i= reinstall,-r"
_EXCEPTIONS = {
    "add": "marker,-m=",
    "auth login": "token,-t=",
    "build": "out-dir,-o=",
    "format": "version=",
    "init": "package script",
    "pip compile": "excludes,exclude= no-binary=",
    "pip install": "editable,-e= excludes,exclude= no-binary=",
    "pip show": "files,-f",
    "pip sync": "no-binary=",
    "publish": "password,-p= token,-t=",
    **dict.fromkeys(("python install", "python uninstall", "python upgrade"), _OF_PYTHONS),
    "run": "script,-s",
    "venv": "clear,-c",
}
"""The spellings that mean something else in one subcommand than in most."""


def options_of(subcommand: str) -> OptionTable:
    """Return the options of a subcommand such as "pip install"; for "", those of most."""
    return _table(_EXCEPTIONS.get(subcommand, ""))


@cache
def _table(exceptions: str) -> OptionTable:
    return OptionTable(f"{_WITH_VALUES} {_FLAGS} {exceptions}", strips_equals=True)
