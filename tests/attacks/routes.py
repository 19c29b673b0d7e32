"""The paths of a node that an attacker can request."""

from __future__ import annotations

from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive

PATHS = [
    *("/simple", "/simple/", "/simple/NAME/"),
    *("/private/", "/private/NAME/"),
    *("/files/SHA256/FILE", "/files/SHA256/FILE.metadata"),
    "/files/SHA256/other-1-py3-none-any.whl",
    "/packages/SHA256/FILE",
    *("/pypi/NAME/json", "/pypi/NAME/1.0/json"),
    *("/upstream/HOST/simple/NAME/", "/upstream/HOST/packages/FILE"),
    "/upstream/HOST/pypi/NAME/json",
    *("/integrity/FILE", "/integrity/SHA256/FILE"),
    "/legacy/FILE",
    *("/ipfs/ROOT", "/ipfs/ROOT?format=raw", "/ipfs/ROOT?format=car", "/ipfs/f01551220SHA256"),
    "/ipns/ROOT",
    "/routing/v1/providers/ROOT",
    "/koi-net/bundles/fetch",
    *("/peer/v1/file/SHA256", "/peer/v1/stored/SHA256", "/peer/v1/name/SHA256"),
    "/team/",  # only POST; tests/features/team/ asks it
    "/yank",  # tests/features/identity/ asks this and the next ones
    *(f"/_/oidc/{name}" for name in ("audience", "mint-token", "burn-token", "providers", "join")),
    "/_/oidc/github/mint-token",
    "/admin/explain?subject=NAME",
    *("/proof?NAME", "/healthz", "/readyz", "/metrics", "/open"),
    *("/", "/search/?q=ac", "/project/NAME/", "/network", "/mirror", "/sign-in", "/uv.toml"),
    *("/uv.sh", "/members"),
    "/static/../files/SHA256/FILE",
]


def paths_to(file: Archive, root: str, index: FixtureIndex) -> list[str]:
    words = {
        "ROOT": root,
        "NAME": file.filename.partition("-")[0],
        "SHA256": file.sha256,
        "FILE": file.filename,
        "HOST": index.origin.removeprefix("http://"),
    }
    found = PATHS
    for word, value in words.items():
        found = [path.replace(word, value) for path in found]
    return found
