"""Protection against bad releases: cooldown, blocks, malware feeds and alarms.

`rules.py` decides about a file, from the facts that `policy/` gathers; some come from `feeds/`.
`serving/` applies the decisions to what leaves the node, and `copies/` to what tools have cached or
installed. `guarantees.py` says what each rule guarantees. `inventory.py` knows who has a release,
`alarm_monitor.py` raises the alarms, and `explanation.py` says why a file is served or not.
"""
