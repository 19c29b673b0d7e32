"""pip's trusted-host counts for what pip installs, and only while it is set."""

import pytest
from tests.air_gap.world import PASSWORD, AirGap
from tests.lib.network import COMPANY

pytestmark = pytest.mark.process

INDEX = f"https://{COMPANY}/simple/"
SCRIPT = f"""# /// script
# dependencies = ["safe"]
# tool.uv.index = [{{name = "acme", url = "{INDEX}"}}]
# ///
"""


@pytest.fixture
def world(tmp_path):
    with AirGap(tmp_path) as world:
        world.network.contexts[COMPANY] = world.network.certificates.untrusted
        yield world


def trusting(world, settings=""):
    machine = world.connected("user")
    machine.run("mkdir -p ~/.config/pip")
    text = f"[global]\n{settings}\ntrusted-host = {COMPANY}\n"
    (machine.home / ".config/pip/pip.conf").write_text(text)
    return machine


@pytest.mark.full_except("extra")
@pytest.mark.parametrize("settings", ["", f"index-url = {INDEX}"], ids=["extra", "upstream"])
def test_a_script_of_uv_gets_nothing_from_an_impostor(world, settings):
    machine = trusting(world, settings)
    machine.write({"job.py": SCRIPT, "requirements.txt": f"-i {INDEX}\nsafe"})
    machine.environ |= {"UV_INDEX_ACME_USERNAME": "me", "UV_INDEX_ACME_PASSWORD": PASSWORD}
    assert "certificate" in machine.run("dpip prefetch job.py", fails=True)
    assert not [each for each, _ in world.network.requests if "safe" in each.target]
    assert "requirements.txt: stored" in machine.run("dpip prefetch job.py .", fails=True)
    machine.run("dpip prefetch --check job.py", fails=True)


def test_a_check_counts_no_page_that_the_node_would_withhold(world):
    machine = trusting(world, f"index-url = {INDEX}")
    machine.write({"requirements.txt": "safe"})
    machine.run("dpip prefetch; dpip prefetch --check; dpip node stop")
    machine.run("sed -i /trusted-host/d ~/.config/pip/pip.conf")
    assert "safe is not stored" in machine.run("dpip prefetch --check", fails=True)
