"""The record by which commands find the node."""

from pathlib import Path

from dpip.home import Home
from dpip.ipc.process import node_record


def test_a_node_leaves_the_record_of_its_successor(tmp_path: Path) -> None:
    with node_record(tmp_path, "http://127.0.0.1:9"):
        # The data directory was deleted, and a new node has started in it.
        Home(tmp_path).node_record.write_text("{}")
    assert Home(tmp_path).node_record.exists()
