"""A node whose periodic tasks wait, so that their time counts for no other row.

It prints the names of those tasks, and runs a round for each name on standard input.
"""

from __future__ import annotations

import json
import os
import sys

from tests.lib.in_process import NodeThread

from dpip.base.system.allocator import use_one_heap


def main() -> None:
    use_one_heap()  # as `dpip node run` does
    node = NodeThread(["run"], os.environ)
    print(json.dumps(node.periodic_tasks), flush=True)
    for name in sys.stdin:
        node.run_tasks(name.strip())
        print(flush=True)
    node.stop()


if __name__ == "__main__":
    main()
