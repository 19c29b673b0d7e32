"""The closed list of the settings of uv, poetry and pdm, and what dpip does with each.

`make docs` writes docs/reference/tool-settings.md from it, and a test compares it with the real uv.
"""

from __future__ import annotations

from enum import StrEnum


class KeyEffect(StrEnum):
    """What a key means to dpip. The values are the words of the reference."""

    OBEYED = "obeyed"
    HARMLESS = "no effect on the versions"
    WARNS = "a warning: without it a build or a connection may fail, but no version changes"
    OPTION = "stops, unless the command has the option of that name"
    SWITCH = "obeyed in the working directory's settings; in another project's, like the row above"
    SPLITS = "stops a resolution for all platforms, unless it has uv's default"
    FOR_PROXY = "stops a command that has `--proxy`"
    STOPS = "stops"


def _effects(names: dict[KeyEffect, str]) -> dict[str, KeyEffect]:
    return {key: effect for effect, text in names.items() for key in text.split()}


UV_KEYS = _effects(
    {
        KeyEffect.OBEYED: """
            allow-insecure-host build-constraint-dependencies config-settings
            constraint-dependencies dependency-groups dev-dependencies environments
            exclude-dependencies exclude-newer exclude-newer-package extra-index-url find-links
            index index-strategy index-url no-binary no-binary-package no-build no-build-package
            no-index no-sources no-sources-package only-binary override-dependencies package pip
            prerelease prerelease-package required-environments resolution sources workspace
        """,
        KeyEffect.OPTION: """
            all-extras extra group http-proxy https-proxy no-emit-package output-file
            python-platform upgrade upgrade-package
        """,
        KeyEffect.SWITCH: """
            emit-build-options emit-find-links emit-index-url generate-hashes no-annotate no-deps
            no-strip-markers offline python python-version universal
        """,
        KeyEffect.SPLITS: "fork-strategy minimum-libc-version",
        KeyEffect.STOPS: "dependency-metadata no-extra proxy-index torch-backend",
        KeyEffect.WARNS: """
            config-settings-package extra-build-dependencies extra-build-variables
            no-build-isolation no-build-isolation-package
        """,
        KeyEffect.FOR_PROXY: "no-proxy",
        KeyEffect.HARMLESS: """
            add-bounds allow-empty-requirements annotation-style attestations audit
            break-system-packages build-backend cache-dir cache-keys check-url compile-bytecode
            concurrent-builds concurrent-downloads concurrent-installs conflicts
            custom-compile-command default-groups emit-index-annotation emit-marker-expression
            graalpy-install-mirror keyring-provider link-mode managed native-tls no-cache no-header
            no-strip-extras prefix preview preview-features publish-url pyodide-install-mirror
            pypy-install-mirror python-downloads python-downloads-json-url python-install-mirror
            python-preference reinstall reinstall-package require-build-hashes require-hashes
            required-version strict system system-certs target tls-ca-store trusted-publishing
            verify-hashes
        """,
    }
)
"""The keys of uv.toml, of `[tool.uv]`, and of their table `pip`. uv ignores any other."""
INDEX_KEYS = {
    "uv": _effects(
        {
            KeyEffect.OBEYED: "authenticate default explicit format name url",
            KeyEffect.STOPS: "exclude-newer exclude-newer-package ignore-error-codes",
            KeyEffect.HARMLESS: """
                artifact-base-url cache-control hash-algorithm ignore-file-sizes publish-url
            """,
        }
    ),
    "poetry": _effects(
        {KeyEffect.OBEYED: "name priority url", KeyEffect.HARMLESS: "default secondary"}
    ),
    "pdm": _effects(
        {
            KeyEffect.OBEYED: "exclude_packages include_packages name password type url username",
            KeyEffect.WARNS: "ca_certs client_cert client_key verify_ssl",
        }
    ),
}
"""By tool, the keys in the row of an index. Any other stops."""
PDM_RESOLUTION_KEYS = _effects(
    {
        KeyEffect.OBEYED: "exclude-newer exclude-newer-override respect-source-order",
        KeyEffect.STOPS: "allow-prereleases excludes no-binary only-binary overrides prefer-binary",
    }
)
"""The keys of `[tool.pdm.resolution]`. Any other stops."""
PDM_VARIABLES = _effects(
    {
        KeyEffect.OBEYED: """
            PDM_IGNORE_STORED_INDEX PDM_PYPI_PASSWORD PDM_PYPI_URL PDM_PYPI_USERNAME
        """,
        KeyEffect.STOPS: "PDM_NO_BINARY PDM_ONLY_BINARY PDM_OVERRIDE PDM_PREFER_BINARY",
    }
)
"""The variables that change the result of `pdm lock`."""
POETRY_DEPENDENCY_KEYS = _effects(
    {
        KeyEffect.OBEYED: """
            branch develop file git markers path platform python rev source subdirectory tag url
        """,
        KeyEffect.STOPS: "allow-prereleases extras version",
        KeyEffect.HARMLESS: "optional",
    }
)
"""The keys with which `[tool.poetry.dependencies]` adds to a requirement of `[project]`."""

RELEASE_AGE = "min-release-age"
"""A setting of poetry that guides resolving, also that of build requirements."""
EXTRA_BUILD_REQUIRES = "extra-build-dependencies"
WITHOUT_FURTHER_FILES = frozenset(
    key
    for key, effect in (UV_KEYS | INDEX_KEYS["pdm"]).items()
    if effect in {KeyEffect.WARNS, KeyEffect.FOR_PROXY} and key != EXTRA_BUILD_REQUIRES
)
"""The keys about builds and connections with which a tool asks for no further files."""
GUIDING = frozenset(
    {"resolution", "prerelease", "prerelease-package", "fork-strategy", "torch-backend"}
    | {"constraint", "constraint-dependencies", "override", "override-dependencies", "overrides"}
    | {"exclude", "exclude-dependencies", "excludes", "allow-prereleases", "extras", "version"}
    | {"dependency-metadata", "ignore-error-codes", "minimum-libc-version"}
)
"""The keys of any tool that only guide resolving. A current lock file has their result."""
