"""Which URLs count as public."""

from __future__ import annotations

import pytest

from dpip.base.errors import UsageError
from dpip.base.http.public_hosts import PublicHosts
from dpip.settings import PUBLIC_HOSTS

RELEASE = "https://github.com/acme/lamp/releases/download"


@pytest.mark.parametrize(
    "url",
    [
        "https://download.pytorch.org/whl/cu128/torch-2.9.0%2Bcu128-py3-none-any.whl",
        "https://DOWNLOAD.pytorch.org:443/whl/torch-2.9.0-py3-none-any.whl",
        "https://pypi.nvidia.com/cudf/cudf-25.1-py3-none-any.whl",
        f"{RELEASE}/v1/lamp-1-py3-none-any.whl",
    ],
)
def test_the_default_lists(url: str) -> None:
    assert PublicHosts(PUBLIC_HOSTS).lists(url)


@pytest.mark.parametrize(
    "url",
    [
        "https://index.company.test/lamp-1-py3-none-any.whl",
        "http://download.pytorch.org/whl/torch.whl",
        "https://download.pytorch.org:8443/whl/torch.whl",
        "https://download.pytorch.org.company.test/whl/torch.whl",
        "https://me:secret@download.pytorch.org/whl/torch.whl",
        "https://download.pytorch.org/whl/torch.whl?token=secret",
        "https://download.pytorch.org/whl/torch.whl;session=secret",
        "https://github.com/acme/lamp/raw/main/lamp-1-py3-none-any.whl",
        f"{RELEASE}/../../raw/main/lamp.whl",
        f"{RELEASE}/%2e%2e/%2e%2e/raw/main/lamp.whl",
        f"{RELEASE}/%252e%252e/lamp.whl",
        f"{RELEASE}/..%2f..%2fraw/lamp.whl",
        RELEASE,
    ],
)
def test_the_default_does_not_list(url: str) -> None:
    assert not PublicHosts(PUBLIC_HOSTS).lists(url)


def test_an_entry_can_be_a_folder_on_a_host_without_tls() -> None:
    hosts = PublicHosts(["http://mirror.test:8080/wheels/"])
    assert hosts.lists("http://mirror.test:8080/wheels/lamp.whl")
    assert not hosts.lists("http://mirror.test:8080/wheels-internal/lamp.whl")


def test_an_entry_can_name_an_index_and_the_place_of_its_files() -> None:
    hosts = PublicHosts(["wheels.test/cpu=files.test", "http://whole.test", "part.test/wheels"])
    assert hosts.indexes == {
        "https://wheels.test/cpu/": "https://files.test/",
        "http://whole.test/simple/": "http://whole.test/",
    }
    assert hosts.lists("https://files.test/lamp.whl")
    assert not hosts.lists("https://wheels.test/secret/lamp.whl")


@pytest.mark.parametrize(
    "entry",
    ["", "*", "*.test", "me@host", "host:99999", "host/a?b", "ftp://a", 'a/"', "a=", "a/*=b"],
)
def test_an_invalid_entry_is_refused(entry: str) -> None:
    with pytest.raises(UsageError, match="invalid public host"):
        PublicHosts([entry])


@pytest.mark.parametrize("path", ["a%2Fb", "%2e%2e/b", "a;b", "a%5Cb", "%252e", "a?b"])
def test_a_path_that_servers_read_differently_is_not_public(path: str) -> None:
    assert not PublicHosts(["wheels.example/cpu"]).lists(f"https://wheels.example/cpu/{path}")
