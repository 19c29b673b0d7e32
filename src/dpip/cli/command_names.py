"""The names of the commands. Every command line imports this module, so it is only data."""

COMMANDS: dict[str, tuple[str, str]] = {
    "run": ("cli.commands.run", "Run uv, pdm or another tool through the node"),
    "resolve": ("features.resolve.commands", "Resolve requirements and write a lock file"),
    "prefetch": ("features.prefetch.commands", "Fetch what projects need to be installed offline"),
    "pack": ("features.pack.commands", "Create an executable file from an application"),
    "setup": ("cli.commands.setup", "Make plain pip and uv use the node from now on"),
    "doctor": ("cli.commands.doctor", "Check whether installs go through the node"),
    "status": ("cli.commands.status", "Show the status of the node"),
    "node": (
        "cli.commands.node.process",
        "Start, stop or back up the node; show its log or its web page",
    ),
    "node open": ("features.web.commands", "Open the node's web page in a browser"),
    "node service": ("cli.commands.node.service", "Start the node at login"),
    "config": ("cli.commands.config", "Show and change settings"),
    "peers": ("features.peers.commands", "List, add and remove peers"),
    "invite": ("features.team.commands", "Print an invitation to the team of this node"),
    "join": ("features.team.commands", "Use the cache, packages and rules of a team"),
    "leave": ("features.team.commands", "Leave the team, and undo what `join` has changed"),
    "block": ("features.guard.commands.block", "Stop serving a package, here and in the team"),
    "rules": (
        "features.guard.commands.listing",
        "List and explain rules; make exceptions and routes",
    ),
    "rules allow": (
        "features.guard.commands.allow",
        "Exempt a release from the cooldown for a while",
    ),
    "rules explain": (
        "features.guard.commands.explain",
        "Show why a release is served or not, and its alarms",
    ),
    "rules who-has": ("features.guard.commands.who_has", "Find the machines that have a package"),
    "rules osv": (
        "features.guard.commands.osv",
        "Load or export vulnerability and malware records",
    ),
    "rules route": (
        "features.private.commands.route",
        "Choose the index that a package comes from",
    ),
    "private": ("features.private.commands", "Manage uploaded packages and upload tokens"),
    "mirror": ("features.mirror.commands", "Mirror an index, or a part of it"),
    "index": ("features.published.commands.index", "Publish an index over IPFS, or follow one"),
    "store": ("cli.commands.store", "Free disk space; verify and pin stored files"),
    "store gc": ("cli.commands.store.gc", "Delete unpinned files to free disk space"),
    "store verify": (
        "features.mirror.verify.command",
        "Check stored packages for damage, and repair them",
    ),
    "store pin": ("cli.commands.store.pin", "Protect files from garbage collection"),
    "store unpin": ("cli.commands.store.pin", "Remove pins"),
    "store pins": ("cli.commands.store.pin", "List pins"),
    "ipfs": ("features.published.commands.ipfs", "Add, read and publish IPFS content"),
    "completion": ("cli.commands.completion", "Print a script for shell completion"),
}
"""Command to (module below `dpip`, summary). A module may declare further subcommands."""

RAW_COMMANDS: frozenset[str] = frozenset({"run"})
"""Commands that parse their arguments themselves."""

OTHER_NAMES: dict[str, str] = {
    "add": "install",
    "upgrade": "install --upgrade",
    "remove": "uninstall",
    "rm": "uninstall",
    "ls": "list",
    "sync": "run -- uv sync",
    "compile": "resolve",
    "unblock": "block --undo",
    "clean": "store gc",
    "prune": "store gc",
    "fsck": "store verify",
    "pin ls": "store pins",
    "pin list": "store pins",
    "pin rm": "store unpin",
}
"""What users of other tools type, and the command that is suggested to them."""
