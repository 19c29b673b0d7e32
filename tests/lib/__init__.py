"""The kit: what the tests of all folders share. CONTRIBUTING.md has two whole tests that use it.

Every test can ask for these fixtures (`fixtures.py`). All but `index` need the mark `process`.

    index          a package index: `index.add("lamp", wheel("lamp", "1.0"))`, `index.requests`,
                   and `index.switches` for its faults                        (fixture_index.py)
    machine        a user with a home, a project and an environment, who uses that index:
                   `machine.dpip("install", "lamp")`, `machine.run("ls")`     (machine.py)
    running_node   a node in front of that index: `running_node.ask("/simple/lamp/")`  (nodes.py)
    team           a server and a member: `team.run("server", "block", …)`,
                   `team.nodes["alice"]`, `team.add_member("bob")`            (team.py)

To build more than they give:

    wheels.py         `wheel`, `sdist`, and zip and tar files
    nodes.py          `node(home, *options)` and `dpip(*argv)`, inside the test's process
                      (by in_process.py and surroundings.py), or as processes (by warm_start.py)
    asking.py         HTTP requests; uploading.py has uploads and their tokens
    installers.py     installs with real pip, uv, poetry and pdm
    public_index.py   the fixture index under the host names of the public one
    network.py        several hosts with TLS behind a proxy
    network_index.py  an index for such a host. Choose it for the ways in which healthy indexes
                      differ, such as signed URLs, and the fixture index for all else
    scripted_index.py the fixture index with replies that a test chooses, such as 404 to a bad login
    lan.py            machines with a network of their own, by namespaces.py
    stand_ins.py      a replacement for one method of a real object, in place of a mock
    fuzzing.py        nearly valid inputs for a reader of outside data
    checkout.py       the text files of this repository

To be independent of the computer that runs the tests:

    waiting.py        `until(condition)`, in place of sleeping
    timeouts.py       no time-out expires unless a test names it; clock.py moves the wall clock
    ports.py          free ports
    programs.py       other programs, which skip a test if they are missing; interpreters.py has
                      other Pythons, and systems.py marks for what Windows lacks

costs.py, installation.py, isolation.py, pairs.py and parts.py serve `make` and the suites that run
without pytest.

A helper for one subject does not belong here, but in a module beside its tests. No module imports
a file of tests.
"""
